//! `actor tell-every` and `actor step-every`.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use ringhold_actor::schema::Schema;
use serde_json::json;

use super::actor::{durable, message};
use super::args::EveryArgs;
use super::output::{Output, counted};
use super::stop::Stop;
use super::{Globals, connect};
use crate::client::Code;
use crate::client::admin::{ActorType, Admin};
use crate::client::dynamic::{encode, find_type, no_key, type_names};
use crate::exit::{self, Failure};

/// An encoded message for every actor of a type.
struct Broadcast<'a> {
    admin: &'a Admin,
    of: &'a Schema,
    payload: &'a [u8],
}

pub(super) fn tell(globals: &Globals, args: &EveryArgs, output: Output) -> Result<u8, Failure> {
    send(globals, args, output, async |broadcast, stop| {
        let Broadcast { admin, of, payload } = broadcast;
        let told = async {
            admin.client().tell_every_raw(of.type_id(), payload).await?;
            durable(admin).await
        };
        stop.finishing(told).await.map_err(with_warning)?;
        output.result(json!({"sent": {"type": args.type_name}}), || format!("sent to every {}\n", args.type_name));
        Ok(exit::OK)
    })
}

pub(super) fn step(globals: &Globals, args: &EveryArgs, ticks: u64, output: Output) -> Result<u8, Failure> {
    send(globals, args, output, async |broadcast, stop| {
        let done = AtomicU64::new(0);
        let watched = stop.clone();
        let stepped = stop.finishing(run_ticks(broadcast, ticks, &watched, &done)).await;
        let done = done.into_inner();
        let failure = match stepped {
            Ok(()) if done == ticks => {
                let stepped = json!({"stepped": {"type": args.type_name, "ticks": ticks}});
                output.result(stepped, || format!("every {} has run {}\n", args.type_name, counted(ticks, "tick")));
                return Ok(exit::OK);
            }
            Ok(()) => Failure::new(exit::FAILED, "interrupted between two ticks"),
            Err(failure) => with_warning(failure),
        };
        let progress = format!("Ticks done: {done} of {ticks}");
        Err(Failure { details: Some(json!({"ticks_done": done})), ..failure.and(&progress) })
    })
}

/// Runs ticks until all are `done` or a stop is requested, and commits them.
async fn run_ticks(broadcast: &Broadcast<'_>, ticks: u64, stop: &Stop, done: &AtomicU64) -> Result<(), Failure> {
    let Broadcast { admin, of, payload } = broadcast;
    let begun = AtomicU64::new(0);
    let next_limit = || {
        done.store(begun.load(SeqCst), SeqCst);
        if stop.is_requested() {
            // A tick without time sends nothing.
            return Duration::ZERO;
        }
        begun.fetch_add(1, SeqCst);
        admin.timeout()
    };
    match admin.client().step_every_raw(of, payload, ticks, &next_limit).await {
        Ok(()) => done.store(ticks, SeqCst),
        // A stop was requested, or only the commit is missing.
        Err(error) if error.ticks_done() == begun.load(SeqCst).min(ticks) => {}
        Err(error) => {
            let failure = Failure::coded(error.code(), error.to_string());
            let is_durable = durable(admin).await.is_ok();
            return Err(failure.and(if is_durable { "" } else { "The last ticks may not be durable" }));
        }
    }
    durable(admin).await
}

/// Only the client resends a message, and it is about to exit.
fn with_warning(failure: Failure) -> Failure {
    match failure.cause {
        Some(Code::DeadlineExceeded | Code::Interrupted) => {
            failure.and("Some actors may never receive it. Check their states, and use a longer --deadline")
        }
        Some(Code::OutcomeUnknown | Code::ConnectionLost) => {
            failure.and("Some actors may never receive it. Check their states")
        }
        _ => failure,
    }
}

/// Encodes the message, and calls `deliver` with it.
fn send(
    globals: &Globals,
    args: &EveryArgs,
    output: Output,
    deliver: impl AsyncFnOnce(&Broadcast<'_>, &mut Stop) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let message = message(&args.message)?;
    let work = async |admin: &Admin, types: &[ActorType], stop: &mut Stop| {
        let found = find_type(types, &args.type_name)?;
        let payload = encode(found, &no_key(found), &message, &type_names(types))?;
        deliver(&Broadcast { admin, of: &found.schema, payload: &payload }, stop).await
    };
    let tenant = args.of.tenant.as_deref();
    Stop::around(output, |stop| {
        let adjust = |options: &mut _| connect::as_sender(options, tenant);
        connect::run_sender(globals, &args.type_name, adjust, async |admin, types| work(admin, types, stop).await)
    })
}
