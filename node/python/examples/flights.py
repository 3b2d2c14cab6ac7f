"""Streams a year of flights through actors for aircraft, and plots how much of each carrier's delay they passed on."""

import sys

import pandas as pd
from flights_data import read_flights

import ringhold

flights = read_flights()
flights["sequence"], flights["leg"] = flights.index + 1, flights.groupby("tail").cumcount() + 1
for name in ["tail", "carrier", "origin", "destination"]:
    flights[name] = flights[name].to_numpy("S8").view("u8")  # a key is the bytes of a name
# A batch has one kind of message, and an aircraft needs its flights in order: it gets each run of a kind in turn.
flights["run"] = (flights.outcome != flights.groupby("tail").outcome.shift()).groupby(flights["tail"]).cumsum()
fields = {"Cancelled": ["sequence", "leg", "origin", "destination", "carrier"]}
fields["Diverted"] = [*fields["Cancelled"], "scheduled", "departure_delay"]
fields["Flown"] = [*fields["Diverted"], "block", "arrival_delay"]

with ringhold.start() as cluster:
    for (_, outcome), batch in flights.groupby(["run", "outcome"]):
        cluster.actors("aircraft").tell_many(batch["tail"], outcome, **batch[fields[outcome]])
    cluster.settle(300)  # until the carriers have heard from the aircraft
    with cluster.snapshot() as now:
        carriers = pd.DataFrame.from_arrow(now.table("carrier")).set_index("_name").rename_axis("carrier")

delay = carriers[["departure_delay_minutes", "knock_on_minutes"]]
delay.columns = ["of any cause", "from a late aircraft"]
delay = delay.div(carriers.flights - carriers.cancelled, axis=0).sort_values("of any cause", ascending=False)
axes = delay.plot.bar(figsize=(8, 3.5), rot=0, ylabel="minutes a flight", title="Departure delay in New York, 2013")
axes.figure.savefig(sys.argv[1] if len(sys.argv) > 1 else "flights.png", bbox_inches="tight")
