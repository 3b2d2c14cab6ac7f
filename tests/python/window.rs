//! The peer of the class `Window` in `class_sides.py`.

#[ringhold::actor]
pub mod window {
    pub struct State {
        pub recent: Ring<i64, 100>,
        pub deviation: f64,
    }

    pub enum Message {
        Add { delay: i64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        let Message::Add { delay } = message;
        state.recent.push(delay);
        let count = state.recent.len() as f64;
        let mean = state.recent.iter().sum::<i64>() as f64 / count;
        let squares = state.recent.iter().map(|each| (*each as f64 - mean) * (*each as f64 - mean)).sum::<f64>();
        state.deviation = (squares / count).sqrt();
    }
}
