//! Which trace the calling code is in. A client takes it from the current context of OpenTelemetry, which `tracing-opentelemetry`
//! keeps for the spans of `tracing`.

use opentelemetry::context::FutureExt;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
use opentelemetry::{Context, context::WithContext};
use ringhold_wire::trace::{BadTraceparent, TraceContext, Traceparent};

/// The trace of the calling code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallerTrace {
    /// The caller is in no trace, so the node decides whether to sample.
    Nothing,
    /// The caller's trace is sampled.
    Recorded(TraceContext),
    /// The caller's trace is not sampled.
    NotRecorded,
}

#[inline(always)]
pub(super) fn said() -> CallerTrace {
    Context::map_current(|context| match context.has_active_span() {
        true => of_span(context),
        false => CallerTrace::Nothing,
    })
}

#[cold]
fn of_span(context: &Context) -> CallerTrace {
    let span = context.span();
    let span = span.span_context();
    match (span.is_valid(), span.is_sampled()) {
        (false, _) => CallerTrace::Nothing,
        (true, false) => CallerTrace::NotRecorded,
        (true, true) => CallerTrace::Recorded(TraceContext {
            trace: u128::from_be_bytes(span.trace_id().to_bytes()),
            span: u64::from_be_bytes(span.span_id().to_bytes()),
        }),
    }
}

/// Runs a future in a caller's trace, for example from the `traceparent` header of an HTTP request. All messages that
/// the future sends belong to that trace.
///
/// Programs that use `tracing-opentelemetry` need not call this: clients use the current span automatically.
///
/// # Errors
/// If the text is not a [W3C traceparent](https://www.w3.org/TR/trace-context/).
///
/// ```
/// # use ringhold_client as ringhold;
/// # async fn f(client: ringhold::client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let header = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
/// ringhold::client::in_trace(header, client.flush())?.await?;
/// # Ok(())
/// # }
/// ```
pub fn in_trace<F: Future>(traceparent: &str, future: F) -> Result<WithContext<F>, BadTraceparent> {
    let Traceparent { context, sampled } = traceparent.parse()?;
    let flags = if sampled { TraceFlags::SAMPLED } else { TraceFlags::default() };
    let (trace, span) =
        (TraceId::from_bytes(context.trace.to_be_bytes()), SpanId::from_bytes(context.span.to_be_bytes()));
    let span = SpanContext::new(trace, span, flags, true, TraceState::default());
    Ok(future.with_context(Context::current().with_remote_span_context(span)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_knows_the_trace_that_it_is_called_in() {
        let context = TraceContext { trace: 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c, span: 0xb7ad_6b71_6920_3331 };
        let header = |sampled| Traceparent { context, sampled }.to_string();
        let ask = || async { said() };
        assert_eq!(said(), CallerTrace::Nothing);
        assert_eq!(in_trace(&header(true), ask()).unwrap().await, CallerTrace::Recorded(context));
        assert_eq!(in_trace(&header(false), ask()).unwrap().await, CallerTrace::NotRecorded);
        assert_eq!(said(), CallerTrace::Nothing);
        assert!(in_trace("nonsense", ask()).is_err());
    }
}
