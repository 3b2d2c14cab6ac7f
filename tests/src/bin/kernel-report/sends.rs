//! Limits the machine code of a `ctx.send`, which determines a kernel's size and how long it takes to compile.

use ringhold_tests::machine_code::{INSTRUCTION_BYTES, Instruction};

/// The limit for a message of eight bytes.
const SEND_BYTES_MAX: usize = 2_560;

#[ringhold::actor]
pub mod sends_once {
    pub struct State {
        pub peer: ActorId,
    }

    pub enum Message {
        Pass { value: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        ctx.send(state.peer, message);
    }
}

#[ringhold::actor]
pub mod sends_thrice {
    pub struct State {
        pub peers: [ActorId; 3],
    }

    pub enum Message {
        Pass { value: u32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        ctx.send(state.peers[0], message);
        ctx.send(state.peers[1], message);
        ctx.send(state.peers[2], message);
    }
}

/// Returns the bytes of one send, in a kernel with both of these actors. Fails if that exceeds the limit.
pub fn bytes(instructions: &[Instruction]) -> Result<usize, String> {
    let [once, thrice] = ["sends_once", "sends_thrice"].map(|actor| {
        instructions.iter().filter(|of| of.function.contains("6handleI") && of.function.contains(actor)).count()
    });
    match thrice.saturating_sub(once) / 2 * INSTRUCTION_BYTES {
        0 => Err("cannot find the handlers that measure a send".into()),
        bytes @ ..=SEND_BYTES_MAX => Ok(bytes),
        bytes => Err(format!("a send takes {bytes} bytes of code, but the limit is {SEND_BYTES_MAX}")),
    }
}
