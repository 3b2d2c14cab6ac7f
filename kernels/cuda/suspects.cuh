// Messages that may have ended a host: which of them must not run again, and the report on one that runs.
// `kernels/src/segment/suspects.rs` is the other end.
#ifndef RH_SUSPECTS
#define RH_SUSPECTS

namespace rh {

// Hashes a message without its stamp, with FNV-1a like `hash_of` of `suspects.rs`. Returns 0 only for a tell that was set aside
// and is being resent: see `Header::is_sent_again` of `message.rs`.
RH_FN u64 hash_of(const Message& message) {
    if (message.header.kind == tell && reason_of(message.header) == poison) return 0;
    u64 hash = 0xcbf29ce484222325ull;
    const auto add = [&](u8 byte) { hash = (hash ^ byte) * 0x100000001b3ull; };
    for (u32 i = 0; i < 8; i++) add((u8)(message.header.from_key >> 8 * i));
    for (u32 i = 0; i < 4; i++) add((u8)(message.header.from_type >> 8 * i));
    add(message.header.kind);
    for (u32 i = 0; i < message.header.len; i++) add(message.payload()[i]);
    return hash == 0 ? 1 : hash;
}

// How long a device stays careful after the previous one ended by its own fault. The cause either recurs soon, or is not a
// message that the node resends.
static constexpr u64 careful_ns = 10000000000ull;

// Reports a message to the host before it runs, so that the cause is known if the kernel ends. This costs a trip over PCIe, so it
// is done only while the device is careful. Apart from `write_trace`, it is the one case in which a worker touches host memory.
RH_OUTLINE void say_hand(Memory memory, u32 worker, const Hand& hand) {
    // Relaxed, at sys scope: read once the host is dead. The last store is a release for those before it.
    store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_key), hand.key);
    store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hlc), hand.hlc);
    store_relaxed_sys(memory.told<u64>(worker, segment::telemetry::hand_hash), hand.hash);
    store_relaxed_sys(memory.told<u32>(worker, segment::telemetry::hand_type), hand.type);
    store_release_sys(memory.told<u32>(worker, segment::telemetry::pulse), 2u);
}

// Returns whether the message has ended two hosts. If a message to the same actor was suspected, records this one's hash in
// `hand`.
RH_OUTLINE bool is_condemned(Memory memory, u64 count, const Message& message, Hand& hand) {
    const Suspect* suspects = memory.at<Suspect>(arena::suspects);
    const Header& header = message.header;
    u64 hash = 0;
    bool condemned = false;
    for (u64 i = 0; i < count; i++) {
        const Suspect& suspect = suspects[i];
        if (suspect.key != header.to_key || suspect.type != header.to_type) continue;
        if (hash == 0) hash = hash_of(message);
        const bool same = (suspect.hlc != 0 && suspect.hlc == header.hlc) || (suspect.hash != 0 && suspect.hash == hash);
        condemned |= suspect.condemned != 0 && same;
    }
    // Relaxed, at gpu scope: like the other fields of `hand`.
    store_relaxed_gpu(&hand.hash, hash);
    return condemned;
}

}  // namespace rh
#endif
