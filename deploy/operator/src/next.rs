//! Chooses the next reconciliation step from a cluster's observed state. Steps run one at a time, and each is
//! idempotent, because the operator may be restarted at any moment.

/// A pod of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub ordinal: u32,
    /// The pod has the latest image and configuration.
    pub is_current: bool,
    /// The pod's container is running. This is false if the image cannot be pulled or the container is in a crash loop.
    pub is_running: bool,
    pub is_ready: bool,
    pub is_ending: bool,
    /// The pod's image is to be replaced, and its node refuses the operator's protocol.
    pub has_other_protocol: bool,
}

/// A member of the cluster, as its nodes report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub number: u32,
    /// The ordinal of the pod at the member's address.
    pub ordinal: Option<u32>,
    pub is_up: bool,
    pub is_draining: bool,
    pub leads: bool,
    pub shards: u32,
}

/// A disk of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    pub ordinal: u32,
    /// The disk's volume is gone.
    pub is_lost: bool,
}

/// The observed and the desired state of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The number of nodes that the user wants. `replicas` is the stateful set's current replica count.
    pub wanted: u32,
    pub replicas: u32,
    pub pods: Vec<Pod>,
    /// `None` if no node responds, or there is no quorum.
    pub members: Option<Vec<Member>>,
    /// The nodes' message, if they refuse the operator's protocol.
    pub refusal: Option<String>,
    pub disks: Vec<Disk>,
    /// The pods whose nodes the operator has drained in order to restart or remove them. Excludes nodes that users have
    /// drained.
    pub drained: Vec<u32>,
}

/// A reconciliation step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Change the number of pods.
    Resize(u32),
    /// Replace a pod's lost disk with a new one.
    ReplaceDisk(u32),
    /// Delete the disk of a node that is no longer a member.
    DeleteDisk(u32),
    /// Move all shards off a node, then remove its pod permanently.
    Shrink {
        ordinal: u32,
        member: u32,
    },
    /// Restart a pod with the latest image and configuration. If its node is a member, drain the node first.
    Restart {
        ordinal: u32,
        member: Option<u32>,
    },
    /// Stop the gateway, then restart all pods that are out of date at once, because their protocol changes.
    RestartTogether,
    /// Cancel a node's drain after its restart, or because the node is no longer to be removed.
    Undrain {
        ordinal: u32,
        member: u32,
    },
    /// Remove a member that will not return.
    Forget {
        member: u32,
    },
    /// Rebalance the shards, because a node owns none.
    Rebalance,
    /// Wait for the described condition.
    Wait(String),
    /// A human must intervene.
    Stuck(String),
    Settled,
}

impl Observed {
    fn pod(&self, ordinal: u32) -> Option<&Pod> {
        self.pods.iter().find(|pod| pod.ordinal == ordinal)
    }

    /// Returns the next step.
    pub fn next(&self) -> Step {
        let lost: Vec<u32> = self
            .disks
            .iter()
            .filter(|disk| disk.is_lost && disk.ordinal < self.replicas)
            .map(|disk| disk.ordinal)
            .collect();
        match lost[..] {
            [] => {}
            [disk] => {
                let others = self.pods.iter().filter(|pod| pod.ordinal != disk && pod.is_ready && !pod.is_ending);
                return match others.count() + 1 >= self.replicas as usize {
                    true => Step::ReplaceDisk(disk),
                    false => Step::Wait("the other pods to be ready, before a lost disk is replaced".into()),
                };
            }
            _ => {
                let what = "several disks are lost. Restore their volumes, or delete the claims of the volumes that are permanently lost";
                return Step::Stuck(what.into());
            }
        }
        // A pod that was created while its old disk was being deleted never gets a disk. Only its successor does.
        let has_disk = |pod: &Pod| self.disks.iter().any(|disk| disk.ordinal == pod.ordinal);
        if let Some(pod) = self.pods.iter().find(|pod| !has_disk(pod) && !pod.is_running && !pod.is_ending) {
            return Step::ReplaceDisk(pod.ordinal);
        }
        if self.pods.iter().any(|pod| pod.has_other_protocol && !pod.is_ending) {
            return Step::RestartTogether;
        }
        if self.pods.iter().any(|pod| pod.has_other_protocol) {
            return Step::Wait("the nodes of the previous release to stop".into());
        }
        if let Some(refusal) = self.refusal.as_ref().filter(|_| self.pods.iter().all(|pod| !pod.is_ending)) {
            return Step::Stuck(format!("the operator and `spec.image` must have the same protocol: {refusal}"));
        }
        if self.replicas < self.wanted {
            return Step::Resize(self.wanted);
        }
        // The new spec may fix a pod that is not running, so restart the pod without waiting for anything.
        if let Some(pod) = self.pods.iter().find(|pod| !pod.is_current && !pod.is_running && !pod.is_ending) {
            return Step::Restart { ordinal: pod.ordinal, member: None };
        }
        let Some(members) = &self.members else {
            return Step::Wait("a quorum of the nodes to answer".into());
        };
        let member = |ordinal: u32| {
            let at = members.iter().filter(|member| member.ordinal == Some(ordinal));
            at.max_by_key(|member| (member.is_up, member.number))
        };
        // A member is gone if it is down, and its pod now runs another node or no longer exists.
        let is_gone = |gone: &&Member| {
            let successor =
                gone.ordinal.and_then(member).is_some_and(|other| other.number != gone.number && other.is_up);
            !gone.is_up && (successor || gone.ordinal.is_none_or(|ordinal| ordinal >= self.replicas))
        };
        if let Some(gone) = members.iter().filter(is_gone).min_by_key(|gone| gone.shards) {
            return match gone.shards {
                0 => Step::Forget { member: gone.number },
                shards => Step::Stuck(format!(
                    "node {number} is gone with the only replica of {shards} shards. Restore a backup, or continue without their actors' \
                     state: kubectl exec POD -- ringhold node remove {number} --lose-shards --yes --tls /etc/ringhold/tls",
                    number = gone.number
                )),
            };
        }
        // A stopped node remains a voter until it is removed.
        if let Some(leaves) =
            members.iter().find(|member| member.ordinal.is_some_and(|ordinal| ordinal >= self.replicas))
        {
            return Step::Wait(format!("node {} to exit", leaves.number));
        }
        if self.replicas > self.wanted {
            let ordinal = self.replicas - 1;
            if let Some(missed) = members.iter().find(|member| member.is_missed(self)) {
                return Step::Wait(format!("node {}, which is down", missed.number));
            }
            return match member(ordinal) {
                Some(last) if last.is_up => Step::Shrink { ordinal, member: last.number },
                Some(last) if last.shards > 0 => Step::Wait(format!("node {}, which still has shards", last.number)),
                _ => Step::Resize(ordinal),
            };
        }
        let is_unused = |disk: &&Disk| {
            disk.ordinal >= self.replicas && self.pod(disk.ordinal).is_none() && member(disk.ordinal).is_none()
        };
        if let Some(disk) = self.disks.iter().find(is_unused) {
            return Step::DeleteDisk(disk.ordinal);
        }
        let busy = (0..self.replicas).find(|ordinal| {
            let is_up = member(*ordinal).is_some_and(|member| member.is_up);
            !is_up || self.pod(*ordinal).is_none_or(|pod| !pod.is_ready || pod.is_ending)
        });
        if let Some(ordinal) = busy {
            return Step::Wait(format!("pod {ordinal} to be ready"));
        }
        let drained = self.pods.iter().filter(|pod| pod.is_current && self.drained.contains(&pod.ordinal));
        if let Some((pod, member)) = drained.filter_map(|pod| Some((pod, member(pod.ordinal)?))).next() {
            return Step::Undrain { ordinal: pod.ordinal, member: member.number };
        }
        // Finish the pod that is already drained first, and restart the leader last.
        let old = self.pods.iter().filter(|pod| !pod.is_current);
        let order = |pod: &&Pod| {
            let leads = member(pod.ordinal).is_some_and(|member| member.leads);
            (self.drained.contains(&pod.ordinal), !leads, pod.ordinal)
        };
        if let Some(pod) = old.max_by_key(order) {
            let alone = self.replicas == 1;
            let member = member(pod.ordinal).filter(|_| !alone).map(|member| member.number);
            return Step::Restart { ordinal: pod.ordinal, member };
        }
        if members.iter().any(|member| member.shards == 0 && !member.is_draining) {
            return Step::Rebalance;
        }
        Step::Settled
    }
}

impl Member {
    /// Returns whether a node that the cluster keeps is down. Scaling down must then wait, to preserve the quorum.
    fn is_missed(&self, observed: &Observed) -> bool {
        !self.is_up && self.ordinal.is_some_and(|ordinal| ordinal < observed.wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a healthy cluster, with the first node as the leader.
    fn well(count: u32) -> Observed {
        Observed {
            wanted: count,
            replicas: count,
            pods: (0..count).map(pod).collect(),
            members: Some((0..count).map(member).collect()),
            refusal: None,
            disks: (0..count).map(|ordinal| Disk { ordinal, is_lost: false }).collect(),
            drained: Vec::new(),
        }
    }

    fn pod(ordinal: u32) -> Pod {
        Pod { ordinal, is_current: true, is_running: true, is_ready: true, is_ending: false, has_other_protocol: false }
    }

    fn member(ordinal: u32) -> Member {
        Member {
            number: ordinal + 1,
            ordinal: Some(ordinal),
            is_up: true,
            is_draining: false,
            leads: ordinal == 0,
            shards: 10,
        }
    }

    impl Observed {
        fn members(&mut self) -> &mut Vec<Member> {
            self.members.as_mut().unwrap()
        }

        /// Simulates the execution of the next step, and returns the step.
        fn takes_a_step(&mut self) -> Step {
            let step = self.next();
            match &step {
                Step::Resize(count) => {
                    for ordinal in *count..self.replicas {
                        self.pods.retain(|pod| pod.ordinal != ordinal);
                        self.members().iter_mut().filter(|m| m.ordinal == Some(ordinal)).for_each(|m| m.is_up = false);
                    }
                    for ordinal in self.replicas..*count {
                        self.pods.push(pod(ordinal));
                        self.disks.push(Disk { ordinal, is_lost: false });
                        let number = self.members().iter().map(|member| member.number).max().unwrap() + 1;
                        self.members().push(Member { number, shards: 0, ..member(ordinal) });
                    }
                    self.replicas = *count;
                }
                Step::ReplaceDisk(ordinal) => {
                    self.disks.iter_mut().find(|disk| disk.ordinal == *ordinal).unwrap().is_lost = false;
                    let old = self.members().iter_mut().find(|member| member.ordinal == Some(*ordinal)).unwrap();
                    (old.is_up, old.shards) = (false, 0);
                    let number = self.members().iter().map(|member| member.number).max().unwrap() + 1;
                    self.members().push(Member { number, shards: 0, ..member(*ordinal) });
                }
                Step::DeleteDisk(ordinal) => self.disks.retain(|disk| disk.ordinal != *ordinal),
                Step::Shrink { ordinal, member } => {
                    // The node still appears to be up for a while.
                    self.members().iter_mut().find(|one| one.number == *member).unwrap().shards = 0;
                    self.pods.retain(|pod| pod.ordinal != *ordinal);
                    self.replicas = *ordinal;
                }
                Step::Restart { ordinal, member } => {
                    self.drained.extend(member.map(|_| *ordinal));
                    *self.pods.iter_mut().find(|pod| pod.ordinal == *ordinal).unwrap() = pod(*ordinal);
                    for one in self.members().iter_mut().filter(|one| Some(one.number) == *member) {
                        (one.is_draining, one.shards) = (true, 0);
                    }
                }
                Step::RestartTogether => {
                    self.pods = self.pods.iter().map(|old| pod(old.ordinal)).collect();
                    self.members = well(self.replicas).members;
                    self.refusal = None;
                }
                Step::Undrain { ordinal, member } => {
                    self.members().iter_mut().find(|one| one.number == *member).unwrap().is_draining = false;
                    self.drained.retain(|drained| drained != ordinal);
                }
                Step::Forget { member } => self.members().retain(|one| one.number != *member),
                Step::Rebalance => self.members().iter_mut().for_each(|member| member.shards = 10),
                Step::Wait(_) => {
                    let replicas = self.replicas;
                    let removed = |member: &&mut Member| member.ordinal.is_some_and(|ordinal| ordinal >= replicas);
                    self.members().iter_mut().filter(removed).for_each(|member| member.is_up = false);
                }
                Step::Stuck(_) | Step::Settled => {}
            }
            step
        }

        fn until_settled(&mut self) -> Vec<Step> {
            let steps: Vec<Step> =
                (0..50).map(|_| self.takes_a_step()).take_while(|step| *step != Step::Settled).collect();
            assert!(steps.len() < 50, "{steps:?}");
            steps
        }
    }

    #[test]
    fn nothing_is_done_where_all_is_well() {
        assert_eq!(well(1).next(), Step::Settled);
        assert_eq!(well(3).next(), Step::Settled);
    }

    #[test]
    fn nodes_restart_one_at_a_time_and_the_leader_last() {
        let mut cluster = well(3);
        cluster.pods.iter_mut().for_each(|pod| pod.is_current = false);
        let steps = cluster.until_settled();
        let restart = |ordinal| Step::Restart { ordinal, member: Some(ordinal + 1) };
        let back = |ordinal| Step::Undrain { ordinal, member: ordinal + 1 };
        assert_eq!(steps, [restart(2), back(2), restart(1), back(1), restart(0), back(0), Step::Rebalance]);
    }

    #[test]
    fn nodes_of_another_protocol_restart_together_once_their_image_changes() {
        let mut cluster = Observed { members: None, refusal: Some("protocol 10".into()), ..well(3) };
        // A new operator may change the pods' template, which is no reason to stop the cluster.
        cluster.pods.iter_mut().for_each(|pod| pod.is_current = false);
        assert!(
            matches!(cluster.next(), Step::Stuck(why) if why.contains("spec.image") && why.contains("protocol 10"))
        );
        cluster.pods.iter_mut().for_each(|pod| pod.has_other_protocol = true);
        assert_eq!(cluster.until_settled(), [Step::RestartTogether]);
    }

    #[test]
    fn an_interrupted_joint_restart_is_completed() {
        let mut cluster = well(3);
        cluster.members()[2].is_up = false;
        cluster.pods[2] = Pod { is_current: false, is_ready: false, has_other_protocol: true, ..pod(2) };
        assert_eq!(cluster.next(), Step::RestartTogether);
        cluster.pods[2].is_ending = true;
        assert!(matches!(cluster.next(), Step::Wait(_)));
    }

    #[test]
    fn the_next_node_waits_until_all_are_ready() {
        for ordinal in 0..3 {
            let mut cluster = well(3);
            cluster.pods[1].is_current = false;
            cluster.pods[ordinal].is_ready = false;
            assert_eq!(cluster.next(), Step::Wait(format!("pod {ordinal} to be ready")));
        }
    }

    #[test]
    fn a_pod_that_does_not_run_is_replaced_once_its_template_has_changed() {
        let mut cluster = well(3);
        (cluster.pods[2].is_running, cluster.pods[2].is_ready, cluster.members()[2].is_up) = (false, false, false);
        assert_eq!(cluster.next(), Step::Wait("pod 2 to be ready".into()));
        cluster.pods[2].is_current = false;
        assert_eq!(cluster.next(), Step::Restart { ordinal: 2, member: None });
    }

    #[test]
    fn a_cluster_grows_and_shrinks_and_leaves_no_disk_and_no_member_behind() {
        let mut cluster = well(2);
        cluster.wanted = 4;
        assert_eq!(cluster.until_settled(), [Step::Resize(4), Step::Rebalance]);
        cluster.wanted = 1;
        let mut steps = cluster.until_settled();
        steps.retain(|step| !matches!(step, Step::Wait(_) | Step::DeleteDisk(_)));
        let removed = |ordinal| [Step::Shrink { ordinal, member: ordinal + 1 }, Step::Forget { member: ordinal + 1 }];
        assert_eq!(steps, [removed(3), removed(2), removed(1)].concat());
        assert_eq!((cluster.members().len(), cluster.disks.len()), (1, 1));
    }

    #[test]
    fn no_node_is_removed_while_one_that_stays_is_down() {
        let mut cluster = well(3);
        cluster.wanted = 2;
        cluster.members()[1].is_up = false;
        assert_eq!(cluster.next(), Step::Wait("node 2, which is down".into()));
    }

    #[test]
    fn a_node_that_stays_after_all_gets_shards_again() {
        let mut cluster = well(3);
        (cluster.drained, cluster.members()[2].is_draining) = (vec![2], true);
        assert_eq!(cluster.until_settled(), [Step::Undrain { ordinal: 2, member: 3 }]);
    }

    #[test]
    fn a_lost_disk_is_replaced_and_its_former_node_forgotten() {
        let mut cluster = well(3);
        cluster.disks[1].is_lost = true;
        assert_eq!(cluster.until_settled(), [Step::ReplaceDisk(1), Step::Forget { member: 2 }, Step::Rebalance]);
    }

    #[test]
    fn disks_that_are_lost_at_the_same_time_are_left_to_a_person() {
        let mut cluster = well(3);
        cluster.disks.iter_mut().for_each(|disk| disk.is_lost = true);
        assert!(matches!(cluster.next(), Step::Stuck(why) if why.contains("several disks")));
    }

    #[test]
    fn a_node_that_is_gone_with_the_only_copy_of_something_is_left_to_a_person() {
        let mut cluster = well(3);
        cluster.members()[1].is_up = false;
        cluster.members().push(Member { number: 4, ..member(1) });
        assert!(
            matches!(cluster.next(), Step::Stuck(why) if why.contains("node 2 is gone") && why.contains("10 shards"))
        );
    }

    #[test]
    fn the_only_node_restarts_without_a_drain_and_is_not_waited_for() {
        let mut cluster = well(1);
        cluster.pods[0].is_current = false;
        assert_eq!(cluster.next(), Step::Restart { ordinal: 0, member: None });
    }

    #[test]
    fn without_a_majority_nothing_is_stopped() {
        let mut cluster = well(3);
        cluster.members = None;
        cluster.pods[1].is_current = false;
        cluster.wanted = 2;
        assert!(matches!(cluster.next(), Step::Wait(_)));
    }
}
