//! `actor tell-every` and `actor step-every`.

use ringhold_kernels::schema::Schema;
use serde_json::json;

use super::actor::{admitted, message};
use super::args::EveryArgs;
use super::exit::{self, Failure};
use super::output::{Output, counted};
use super::{Globals, connect};
use crate::client::Code;
use crate::client::admin::Admin;
use crate::client::dynamic::{encode, find_type, no_key, type_names};

pub(super) fn tell(globals: &Globals, args: &EveryArgs, output: Output) -> Result<u8, Failure> {
    send(globals, args, async |admin, of, payload| {
        admitted(admin, admin.client().tell_every_raw(of.type_id(), payload)).await
    })?;
    output.result(json!({"sent": {"type": args.type_name}}), || format!("sent to every {}\n", args.type_name));
    Ok(exit::OK)
}

pub(super) fn step(globals: &Globals, args: &EveryArgs, ticks: u64, output: Output) -> Result<u8, Failure> {
    send(globals, args, async |admin, of, payload| {
        admin.client().step_every_raw(of, payload, ticks, &|| globals.deadline).await.map_err(|error| Failure {
            details: Some(json!({"ticks_done": error.ticks_done()})),
            ..Failure::coded(error.code(), error.to_string())
        })
    })?;
    let stepped = json!({"stepped": {"type": args.type_name, "ticks": ticks}});
    output.result(stepped, || format!("every {} has run {}\n", args.type_name, counted(ticks, "tick")));
    Ok(exit::OK)
}

/// Encodes the message, and calls `deliver` with its type and its payload.
fn send(
    globals: &Globals,
    args: &EveryArgs,
    deliver: impl AsyncFnOnce(&Admin, &Schema, &[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let message = message(&args.message)?;
    let work = async |admin: &Admin| {
        let types = admin.actor_types().await?;
        let (found, bytes_max) = (find_type(&types, &args.type_name)?, admin.client().welcome().payload_bytes_max);
        let payload = encode(found, &no_key(found), &message, &type_names(&types), bytes_max)?;
        deliver(admin, &found.schema, &payload).await.map_err(|failure| match failure.cause {
            // Only the client resends a message, and it is about to exit.
            Some(Code::DeadlineExceeded | Code::Interrupted) => {
                failure.and("Some actors may never receive it. Check their states, and use a longer --deadline")
            }
            _ => failure,
        })
    };
    connect::run_with(globals, |options| connect::as_sender(options, args.of.tenant.as_deref()), work)
}
