//! The mathematical functions, in a shared module, in a handler, and in the threads of a wide actor.

#[ringhold::shared]
pub mod functions {
    pub enum Function {
        Exp,
        Ln,
        Log,
        Log2,
        Log10,
        Powf,
        Powi,
        Sin,
        Cos,
        Tan,
        Tanh,
        Atan,
        Atan2,
    }

    pub fn double(function: Function, x: f64, y: f64) -> f64 {
        match function {
            Function::Exp => x.exp(),
            Function::Ln => x.ln(),
            Function::Log => x.log(y),
            Function::Log2 => x.log2(),
            Function::Log10 => x.log10(),
            Function::Powf => x.powf(y),
            Function::Powi => x.powi(y as i32),
            Function::Sin => x.sin(),
            Function::Cos => x.cos(),
            Function::Tan => x.tan(),
            Function::Tanh => x.tanh(),
            Function::Atan => x.atan(),
            Function::Atan2 => x.atan2(y),
        }
    }

    pub fn single(x: f32, y: f32) -> (f32, f32) {
        (x.exp(), x.powf(y))
    }
}

#[ringhold::actor(threads_per_actor = 32)]
pub mod formulas {
    use super::functions::*;

    pub struct State {
        pub cells: [f32; 40],
    }

    pub enum Message {
        Apply { function: Function, x: f64, y: f64 },
        Draw,
        Activate { gain: f32 },
    }

    pub enum Reply {
        Results { first: f64, second: f64 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Apply { function, x, y } => {
                ctx.reply(Reply::Results { first: double(function, x, y), second: (y as f32).tanh() as f64 })
            }
            Message::Draw => ctx.reply(Reply::Results { first: ctx.random_uniform(), second: ctx.random_normal() }),
            Message::Activate { gain } => {
                for i in ctx.threads(0..40u32) {
                    state.cells[i] = (state.cells[i] * gain + i as f32).tanh();
                }
            }
        }
    }
}
