//! A wide actor that only loops over floats.

#[ringhold::actor(threads_per_actor = 256)]
pub mod layer {
    pub struct State {
        pub weights: [f32; 1024],
        pub values: [f32; 1024],
    }

    pub enum Message {
        Blend { input: f32 },
        Activate { input: f32 },
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        match message {
            Message::Blend { input } => {
                for i in ctx.threads(0..1024u32) {
                    state.values[i] = state.values[i] * 0.5 + (state.weights[i] + 1.0) * input;
                }
            }
            Message::Activate { input } => {
                for i in ctx.threads(0..1024u32) {
                    state.values[i] = (state.values[i] + (state.weights[i] + 1.0) * input).tanh();
                }
            }
        }
    }
}
