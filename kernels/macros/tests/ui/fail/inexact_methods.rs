#[ringhold::actor]
pub mod probe {
    pub struct State {
        pub total: i64,
        pub items: [u32; 8],
    }

    pub enum Message {
        Add { value: i64 },
        Read,
    }

    pub fn handle(state: &mut State, message: Message, ctx: &mut Context) {
        let x = 1.5f64.sinh();
        let y = 1.5f32.powi(2.0);
        let z = 1.5f64.asin();
        let w = state.total.exp();
        let v = x.atan2() + ctx.random_normal(1.0);
    }
}

fn main() {}
