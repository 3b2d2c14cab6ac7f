//! Starts the export of a node's telemetry, in a program that was built with the feature `otlp`.

use std::sync::Arc;

use crate::config::Config;
use crate::messaging::Router;
use crate::telemetry::metrics::Read;

/// Exports telemetry until it is dropped.
#[cfg(feature = "otlp")]
pub(super) type Exporter = crate::telemetry::otlp::Otlp;
#[cfg(not(feature = "otlp"))]
pub(super) type Exporter = std::convert::Infallible;

/// Starts exporting telemetry if the configuration or the environment names a collector. Errors are only logged, and
/// the node then serves its clients without the export.
#[cfg(feature = "otlp")]
pub(super) fn start(config: &Config, router: &Arc<Router>, read: Read) -> Option<Exporter> {
    use super::types::ids_of;
    use crate::telemetry::otlp::settings::Settings;

    let crate::config::Telemetry { otlp, traced_one_in } = &config.telemetry;
    let found = Settings::find(otlp.as_deref(), u64::from(*traced_one_in), |name| std::env::var(name).ok());
    found.ignored.iter().for_each(|why| tracing::warn!("{why}"));
    let settings = found.settings?;
    let sampler = settings.traces.is_some().then_some(settings.sampler);
    let started = Exporter::start(settings, &router.name, router.sessions.observed().clone(), read);
    let otlp = started.map_err(|why| tracing::error!("no telemetry is exported: {why}")).ok()?;
    if let Some(sampler) = sampler {
        let names = router
            .registry
            .types()
            .iter()
            .flat_map(|t| ids_of(t.type_id).map(|id| (id, (t.schema.name.clone(), t.schema.key_type()))));
        router.tracer().begin(sampler, names.collect());
    }
    Some(otlp)
}

/// Logs an error if the configuration or the environment names a collector, because this build cannot export. The node
/// still serves its clients.
#[cfg(not(feature = "otlp"))]
pub(super) fn start(config: &Config, _: &Arc<Router>, _: Read) -> Option<Exporter> {
    let is_set =
        |signal: &&str| std::env::var(format!("OTEL_EXPORTER_OTLP_{signal}ENDPOINT")).is_ok_and(|to| !to.is_empty());
    if config.telemetry.otlp.is_some() || ["", "METRICS_", "TRACES_"].iter().any(is_set) {
        tracing::error!("no telemetry is exported: build this program with the feature `otlp` of `ringhold`");
    }
    None
}
