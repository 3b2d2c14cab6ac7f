//! Converts flights to the messages that the client sends to aircraft.

use std::collections::HashMap;

use ringhold_actor::id::Key;

use super::flights::{Flight, FlightOutcome};
use crate::shipped::flights::aircraft::Message;

/// Returns each flight's aircraft and message, in the given order. `sequence` numbers all flights from 1, and `leg`
/// numbers the flights of each aircraft.
pub fn messages(flights: &[Flight]) -> impl Iterator<Item = (Key, Message)> + '_ {
    let mut legs: HashMap<Key, u32> = HashMap::new();
    flights.iter().zip(1u32..).map(move |(flight, sequence)| {
        let leg = legs.entry(flight.aircraft).and_modify(|leg| *leg += 1).or_insert(1);
        (flight.aircraft, message(flight, sequence, *leg))
    })
}

fn message(flight: &Flight, sequence: u32, leg: u32) -> Message {
    // The packed names have three and two letters, so they fit.
    let (origin, destination) = (flight.origin.0 as u32, flight.destination.0 as u32);
    let carrier = flight.carrier.0 as u16;
    let (scheduled, block) = (flight.scheduled, flight.block);
    match flight.outcome {
        FlightOutcome::Flown { departure_delay, arrival_delay } => Message::Flown {
            sequence,
            leg,
            scheduled,
            origin,
            destination,
            carrier,
            block,
            departure_delay,
            arrival_delay,
        },
        FlightOutcome::Diverted { departure_delay } => {
            Message::Diverted { sequence, leg, scheduled, origin, destination, carrier, departure_delay }
        }
        FlightOutcome::Cancelled => Message::Cancelled { sequence, leg, origin, destination, carrier },
    }
}
