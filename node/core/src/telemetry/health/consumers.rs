//! Finds the consumers of events that are far behind.

use ringhold_actor::tenant::Tenant;
use ringhold_cluster::state::{Consumer, State};
use ringhold_wire::tls::DEFAULT_TENANT;

/// The threshold of the alert `RingholdConsumerLags`.
const LAG_MAX_MINUTES: u64 = 5;

/// Returns a warning for each consumer that lags, of one tenant or of all. The text is the same on every node.
pub fn warnings(state: &State, only: Option<Tenant>, lag_us: impl Fn(&Consumer) -> u64) -> Vec<String> {
    let shown = state.consumers().filter(|of| only.is_none_or(|only| only.0 == of.opening.tenant));
    let describe = |Consumer { opening, .. }| {
        let tenant = state.tenants().into_iter().find(|tenant| tenant.number == opening.tenant);
        format!(
            "the consumer `{}` of `{}` in the tenant `{}` is more than {LAG_MAX_MINUTES} minutes behind: run it, or delete it \
             with `ringhold events delete{}`",
            opening.name,
            opening.type_name,
            tenant.as_ref().map_or(DEFAULT_TENANT, |tenant| &tenant.name),
            tenant.as_ref().map(|tenant| format!(" --tenant {}", tenant.name)).unwrap_or_default()
        )
    };
    shown.filter(|of| lag_us(of) > LAG_MAX_MINUTES * 60_000_000).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use ringhold_actor::id::TypeId;
    use ringhold_cluster::state::{Command, ConsumerChange, Opening, sample};

    use super::*;

    #[test]
    fn a_consumer_that_is_five_minutes_behind_is_named_to_its_tenant_and_to_operators() {
        let mut state = sample::founded(4);
        let (type_name, name) = ("cart".into(), "mailer".into());
        let opening = Opening { tenant: 0, type_id: TypeId(1), type_name, name, instance: 1, at_us: 1 };
        state.apply(Command::Consumer(ConsumerChange::Open(opening))).unwrap();
        let found = |only, lag_s: u64| warnings(&state, only, |_| lag_s * 1_000_000);
        assert!(
            found(None, 301)[0].starts_with("the consumer `mailer` of `cart` in the tenant `default` is more than 5")
        );
        assert_eq!(found(Some(Tenant::DEFAULT), 301), found(None, 301));
        assert!(found(None, 300).is_empty() && found(Some(Tenant(1)), 301).is_empty());
    }
}
