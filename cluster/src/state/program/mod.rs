//! The cluster's program: the last revisions of the source file, the layouts that its types have had, and the revision that each
//! node runs.

mod deploy;
mod lineage;

use std::collections::{BTreeMap, BTreeSet};

use ring::digest::{SHA256, digest};
use ringhold_actor::edition;
use ringhold_actor::json::{schema_from_text, schema_to_text};
use ringhold_actor::registry::{ActorType, Registry, SourceText};
use ringhold_actor::schema::Schema;
use ringhold_wire::wire::program::{Program, Revision, RevisionSource, RevisionType};
use ringhold_wire::wire::{Code, Failed, python};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{Member, NodeNumber, State};
pub use deploy::{Activation, Deployment, NodeTypes, Retraction, SwitchStep};
pub use lineage::{apply_source, pack_lineage, source_id, unpack_lineage};

const REVISIONS_MAX: usize = 10;
/// The number of a [`NewRevision`] whose text has today's [meaning](edition).
const PROPOSED: u32 = u32::MAX;
/// The limit for all compressed texts, and also for all compressed schemas. Every node rewrites the agreed state whenever it
/// changes, and a restored state must fit into one entry of the log.
const COMPRESSED_BYTES_MAX: usize = 1 << 20;
/// A damaged length must not exhaust the memory.
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

/// The program in the agreed state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredProgram {
    /// By number, each with its compressed text.
    pub revisions: BTreeMap<u32, (Revision, ByteBuf)>,
    /// By layout hash: the first revision that had the layout, and its compressed schema in JSON.
    pub schemas: BTreeMap<u64, (u32, ByteBuf)>,
    /// The last deployed revision, and its [packed](pack_lineage) lineage.
    pub lineage: Option<(u32, ByteBuf)>,
    /// The revision of each node.
    pub runs: BTreeMap<NodeNumber, u32>,
    /// The deployed revision, and the record of its deploy.
    pub deployed: Option<(u32, Deployment)>,
    /// The nodes that have yet to start the deployed revision.
    pub switch: BTreeMap<NodeNumber, SwitchStep>,
}

/// Returns the hash that identifies the text of a revision.
pub fn sha256_of(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()).as_ref())
}

/// A source file as a node proposes it. The proposer compresses it, because libraries may differ in their output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRevision {
    /// The state assigns its number. Until then that is [`PROPOSED`], or 0 in the log entries of release 0.3.0.
    revision: Revision,
    #[serde(with = "serde_bytes")]
    source: Vec<u8>,
    /// By layout hash.
    schemas: Vec<(u64, Vec<u8>)>,
    #[serde(with = "serde_bytes")]
    lineage: Vec<u8>,
}

impl NewRevision {
    /// Describes the source file of a registry, if it has one.
    pub fn of(registry: &Registry, author: String, at_us: u64) -> Option<NewRevision> {
        Some(NewRevision::new(registry.source_text()?, registry.source_types(), author, at_us))
    }

    /// Returns the description, whose number is 0.
    pub fn revision(&self) -> Revision {
        Revision { number: 0, ..self.revision.clone() }
    }

    /// Lets a text that release 0.3.0 has proposed keep its arithmetic.
    pub(super) fn keep_meaning(&mut self) {
        if std::mem::replace(&mut self.revision.number, PROPOSED) != PROPOSED {
            keep_meaning(&mut self.revision, &mut self.source);
        }
    }

    fn new(source: &SourceText, types: &[ActorType], author: String, at_us: u64) -> NewRevision {
        let SourceText { file, text, lineage } = source;
        let describe = |of: &ActorType| RevisionType {
            name: of.schema.name.clone(),
            version: of.version,
            layout_hash: of.layout_hash,
        };
        let sha256 = sha256_of(text);
        let revision = Revision {
            number: PROPOSED,
            author,
            at_us,
            file: file.into(),
            sha256,
            types: types.iter().map(describe).collect(),
        };
        let formers = types.iter().flat_map(|of| &of.formers).map(|former| &former.schema);
        let mut schemas = Vec::new();
        let mut room = COMPRESSED_BYTES_MAX;
        for schema in types.iter().map(|of| &of.schema).chain(formers) {
            let compressed = compress(schema_to_text(schema).as_bytes());
            // The text still describes a schema that does not fit.
            if let Some(left) = room.checked_sub(compressed.len()) {
                room = left;
                schemas.push((schema.layout_hash(), compressed));
            }
        }
        NewRevision { revision, source: compress(text.as_bytes()), schemas, lineage: lineage.clone() }
    }
}

/// Adds the [note](edition::with_note) to a compressed text of release 0.3.0. A damaged text is reported when it is needed.
pub(super) fn keep_meaning(revision: &mut Revision, compressed: &mut Vec<u8>) {
    if let Some(text) = text_of(compressed).map(edition::with_note) {
        revision.sha256 = sha256_of(&text);
        *compressed = compress(text.as_bytes());
    }
}

fn text_of(compressed: &[u8]) -> Option<String> {
    String::from_utf8(decompress(compressed)?).ok()
}

impl State {
    /// Returns the kept revisions, and the nodes that run them.
    pub fn program(&self) -> Program {
        let named =
            |(node, member): (&NodeNumber, &Member)| Some((member.name.clone(), self.recorded_revision(*node)?));
        let as_shown = |(revision, text): &(Revision, ByteBuf)| Revision {
            file: python::shown_name(&revision.file, &text_of(text).unwrap_or_default()),
            ..revision.clone()
        };
        Program {
            current: self.current_revision(),
            is_deployed: self.deployed_revision().is_some(),
            revisions: self.program.revisions.values().map(as_shown).collect(),
            nodes: self.nodes.iter().filter_map(named).collect(),
        }
    }

    /// Returns the deployed revision, or else the newest that a node runs.
    pub fn current_revision(&self) -> Option<u32> {
        self.deployed_revision().or_else(|| self.revisions_in_use().pop_last())
    }

    /// Returns the revision that a node has recorded, unless it has since started without a source file.
    pub fn recorded_revision(&self, node: NodeNumber) -> Option<u32> {
        // The first node of a restored cluster has its revision before it is admitted.
        let has_source = self.nodes.get(&node).map_or(self.nodes.is_empty(), Member::has_source);
        self.program.runs.get(&node).copied().filter(|number| has_source && self.program.revisions.contains_key(number))
    }

    /// Returns the revision for a node that starts without a file. Unless one is deployed, a member keeps its revision, so that a
    /// crash never upgrades it.
    pub fn source_to_start(&self, node: NodeNumber) -> Option<RevisionSource> {
        self.source(self.deployed_revision().or_else(|| self.revision_to_start(node))?)
    }

    fn revision_to_start(&self, node: NodeNumber) -> Option<u32> {
        let has_source = self.nodes.get(&node).is_some_and(Member::has_source);
        self.recorded_revision(node).or_else(|| self.current_revision().filter(|_| has_source))
    }

    /// Returns the current revision with its text. New nodes, restores and recoveries use it.
    pub fn current_source(&self) -> Option<RevisionSource> {
        self.source(self.current_revision()?)
    }

    /// Returns a kept revision with its text.
    pub fn source(&self, revision: u32) -> Option<RevisionSource> {
        let text = text_of(&self.program.revisions.get(&revision)?.1)?;
        let is_deployed = self.deployed_revision() == Some(revision);
        let lineage = self.lineage(revision).to_vec();
        Some(RevisionSource { revision: self.revision(revision)?, text, is_deployed, lineage })
    }

    fn lineage(&self, revision: u32) -> &[u8] {
        self.program.lineage.as_ref().filter(|(of, _)| *of == revision).map_or(&[], |(_, lineage)| lineage)
    }

    /// Like [`State::source`], for a user's request. The default is the current revision.
    ///
    /// # Errors
    /// If the cluster does not keep that revision.
    pub fn find_source(&self, revision: Option<u32>) -> Result<RevisionSource, Failed> {
        revision.or_else(|| self.current_revision()).and_then(|number| self.source(number)).ok_or_else(|| {
            if let Some(number) =
                revision.or_else(|| self.current_revision()).filter(|number| self.revision(*number).is_some())
            {
                return Failed::new(
                    Code::Storage,
                    format!("cannot read the source: the text of revision {number} is damaged"),
                );
            }
            let kept: Vec<String> = self.revisions().map(|revision| revision.number.to_string()).collect();
            let why = match (revision, kept.join(", ")) {
                (_, kept) if kept.is_empty() => "the cluster keeps no program".into(),
                (Some(number), kept) => format!("the cluster has no revision {number}. Name one of these: {kept}"),
                (None, kept) => format!("no node runs a source file now. Name one of these revisions: {kept}"),
            };
            Failed::new(Code::NotFound, format!("cannot read the source: {why}"))
        })
    }

    /// Returns a layout that a type of the program has had, even in a revision that is no longer kept.
    pub fn schema(&self, layout_hash: u64) -> Option<Schema> {
        schema_from_text(&decompress(&self.program.schemas.get(&layout_hash)?.1)?)
    }

    /// Returns whether a node has recorded that it runs this text.
    pub fn has_recorded(&self, node: NodeNumber, new: &NewRevision) -> bool {
        let recorded = self.recorded_revision(node).and_then(|number| self.revision(number));
        recorded.is_some_and(|revision| revision.sha256 == new.revision.sha256)
    }

    /// Chooses the source file for the first node of a restored or recovered cluster, or none. Any other text than the deployed one
    /// ends the deployment.
    pub fn begin_with_program(&mut self, new: Option<NewRevision>) {
        let founder = self.next_node();
        let deployed = self.deployed_revision().and_then(|number| self.revision(number));
        if deployed.as_ref().map(|revision| &revision.sha256) != new.as_ref().map(|new| &new.revision.sha256) {
            self.program.deployed = None;
        }
        match new {
            Some(new) => self.run_program(founder, new),
            None => self.forget_revision_of(founder),
        }
    }

    /// Forgets the revision of a node that was removed, or has started without a source file.
    pub(super) fn forget_revision_of(&mut self, node: NodeNumber) {
        self.program.runs.remove(&node);
    }

    /// Gives the first node of a new cluster this revision, and forgets the revisions of the previous nodes.
    pub(super) fn pass_program_to(&mut self, founder: NodeNumber, revision: Option<u32>) {
        self.program.runs = revision.map(|revision| (founder, revision)).into_iter().collect();
        self.program.switch.clear();
    }

    /// Records that a node runs a text. A return to an earlier text that no node runs any more is a new revision.
    pub(super) fn run_program(&mut self, node: NodeNumber, new: NewRevision) {
        let in_use = self.revisions_in_use();
        let newest = self.newest_revision();
        let same = self.revisions().filter(|revision| revision.sha256 == new.revision.sha256).last();
        let same = same.map(|revision| revision.number).filter(|number| *number == newest || in_use.contains(number));
        let number = same.unwrap_or(newest.saturating_add(1));
        self.program.runs.insert(node, number);
        if same.is_none() {
            self.add_revision(number, new);
        }
    }

    /// Returns 0 if there is none.
    fn newest_revision(&self) -> u32 {
        self.program.revisions.last_key_value().map_or(0, |(number, _)| *number)
    }

    fn add_revision(&mut self, number: u32, NewRevision { revision, source, schemas, lineage }: NewRevision) {
        self.program.revisions.insert(number, (Revision { number, ..revision }, source.into()));
        if !lineage.is_empty() {
            self.program.lineage = Some((number, lineage.into()));
        }
        let needed = schemas.iter().map(|(layout_hash, _)| *layout_hash).collect();
        for (layout_hash, schema) in schemas {
            self.program.schemas.entry(layout_hash).or_insert((number, schema.into()));
        }
        self.drop_old_revisions();
        self.drop_old_schemas(&needed);
    }

    /// Drops the oldest revisions beyond the limits. A revision in use is dropped only if all others are in use too.
    fn drop_old_revisions(&mut self) {
        let mut in_use = self.revisions_in_use();
        in_use.extend(self.deployed_revision().into_iter().chain(self.deployment().and_then(|now| now.rollback)));
        let revisions = &mut self.program.revisions;
        let mut numbers: Vec<u32> = revisions.keys().copied().collect();
        numbers.sort_by_key(|number| in_use.contains(number));
        for number in numbers {
            let bytes: usize = revisions.values().map(|(_, source)| source.len()).sum();
            let is_too_large = bytes > COMPRESSED_BYTES_MAX && !in_use.contains(&number);
            if is_too_large || revisions.len() > REVISIONS_MAX {
                revisions.remove(&number);
            }
        }
    }

    /// Drops the oldest schemas beyond the limit, except for the `needed` ones.
    fn drop_old_schemas(&mut self, needed: &BTreeSet<u64>) {
        let schemas = &mut self.program.schemas;
        let mut bytes: usize = schemas.values().map(|(_, schema)| schema.len()).sum();
        let unneeded = schemas.iter().filter(|(layout_hash, _)| !needed.contains(layout_hash));
        let oldest_first: BTreeSet<_> = unneeded.map(|(hash, (first, schema))| (*first, *hash, schema.len())).collect();
        for (_, layout_hash, length) in oldest_first {
            if bytes <= COMPRESSED_BYTES_MAX {
                break;
            }
            schemas.remove(&layout_hash);
            bytes -= length;
        }
    }

    fn revisions_in_use(&self) -> BTreeSet<u32> {
        self.program.runs.keys().filter_map(|node| self.recorded_revision(*node)).collect()
    }

    fn revisions(&self) -> impl Iterator<Item = &Revision> {
        self.program.revisions.values().map(|(revision, _)| revision)
    }

    /// Returns a kept revision.
    pub fn revision(&self, number: u32) -> Option<Revision> {
        self.program.revisions.get(&number).map(|(revision, _)| revision.clone())
    }
}

/// Returns the length as a little-endian `u32`, followed by an LZ4 block.
fn compress(bytes: &[u8]) -> Vec<u8> {
    lz4_flex::block::compress_prepend_size(bytes)
}

fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let (length, block) = bytes.split_first_chunk()?;
    let length = Some(u32::from_le_bytes(*length) as usize).filter(|length| *length <= DECOMPRESSED_BYTES_MAX)?;
    lz4_flex::block::decompress(block, length).ok()
}

#[cfg(test)]
mod tests;
