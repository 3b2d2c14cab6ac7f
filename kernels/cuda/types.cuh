// The basic types: integers of known widths, arrays that are values, ids, faults.
//
// These headers compile as CUDA by NVRTC, without any standard header, and as C++17 by a host compiler.
#ifndef RH_TYPES
#define RH_TYPES

#ifdef __CUDACC__
#define RH_FN __device__ __forceinline__
#define RH_LOOKED_UP __constant__
#define RH_FN_MEMBER static __device__ __forceinline__
#define RH_MEMBER __device__ __forceinline__
#define RH_OUTLINE static __device__ __noinline__
#define RH_OUTLINE_MEMBER static __device__ __noinline__
#define RH_PRAGMA(TEXT) _Pragma(#TEXT)
#define RH_UNROLL(TIMES) RH_PRAGMA(unroll TIMES)
#else
#define RH_FN static inline
#define RH_LOOKED_UP static
#define RH_FN_MEMBER static inline
#define RH_MEMBER inline
#define RH_OUTLINE static __attribute__((noinline))
#define RH_OUTLINE_MEMBER static __attribute__((noinline))
#define RH_UNROLL(TIMES)
#endif

// Marks a condition that is rarely true, so that the usual path takes no branch.
#define RH_RARELY(CONDITION) __builtin_expect(!!(CONDITION), 0)

// NVRTC has no `offsetof`. Its front end builds its own on this intrinsic.
#ifdef __CUDACC_RTC__
#define RH_OFFSET(T, FIELD) __INTADDR__(&((T*)0)->FIELD)
#else
#define RH_OFFSET(T, FIELD) __builtin_offsetof(T, FIELD)
#endif

namespace rh {

typedef signed char i8;
typedef short i16;
typedef int i32;
typedef long long i64;
typedef unsigned char u8;
typedef unsigned short u16;
typedef unsigned int u32;
typedef unsigned long long u64;

static_assert(sizeof(i8) == 1 && sizeof(i16) == 2 && sizeof(i32) == 4 && sizeof(i64) == 8, "integer widths");
static_assert(alignof(i16) == 2 && alignof(i32) == 4 && alignof(i64) == 8, "integer alignments");
static_assert(sizeof(bool) == 1 && sizeof(float) == 4 && sizeof(double) == 8, "widths of bool and floats");
static_assert(alignof(float) == 4 && alignof(double) == 8, "float alignments");

// NVRTC turns a plain copy into a load and a store for each word, or each byte of text, and then needs many minutes for a few
// kilobytes. So it copies larger arrays and enums in a loop.
static constexpr u32 plain_copy_bytes_max = 512;

#ifdef __CUDACC__
template <u32 bytes> struct WordOf;
template <> struct WordOf<1> { typedef u8 Type; };
template <> struct WordOf<2> { typedef u16 Type; };
template <> struct WordOf<4> { typedef u32 Type; };
template <> struct WordOf<8> { typedef u64 Type; };

template <class T>
RH_FN void copy_in_loop(T& to, const T& from) {
    typedef typename WordOf<alignof(T)>::Type Word;
#pragma unroll 8
    for (u32 i = 0; i < sizeof(T) / sizeof(Word); i++) reinterpret_cast<Word*>(&to)[i] = reinterpret_cast<const Word*>(&from)[i];
}

#define RH_COPIED_IN_LOOP(T)                                      \
    T() = default;                                                \
    RH_MEMBER T(const T& from) { rh::copy_in_loop(*this, from); } \
    RH_MEMBER T& operator=(const T& from) {                       \
        rh::copy_in_loop(*this, from);                            \
        return *this;                                             \
    }
#else
#define RH_COPIED_IN_LOOP(T)
#endif

// `[T; N]`: laid out as `T[N]`, copied as a value.
template <class T, u32 N, bool is_large = (sizeof(T) * N > plain_copy_bytes_max)>
struct Array {
    T v[N];
};
#ifdef __CUDACC__
template <class T, u32 N>
struct Array<T, N, true> {
    T v[N];
    RH_COPIED_IN_LOOP(Array)
    RH_MEMBER Array(const T (&items)[N]) { copy_in_loop(v, items); }
};
#endif

// One actor: its type and its key.
struct ActorId {
    u64 key;
    u32 type;
    u32 zero;
};
static_assert(sizeof(ActorId) == 16 && alignof(ActorId) == 8, "layout of ActorId");
static_assert(RH_OFFSET(ActorId, key) == 0 && RH_OFFSET(ActorId, type) == 8, "layout of ActorId");

RH_FN ActorId make_id(u32 type, u64 key) { return ActorId{key, type, 0u}; }

// The right to answer an ask is laid out as an id. Its key is the asker's. Its type is a shard number plus one if an asker waits.
// `kernels/actor/src/handler/asker.rs` explains how asks are forwarded.
RH_FN bool is_waiting(const ActorId& asker) { return asker.type - 1u < 4096u; }
RH_FN bool is_same(const ActorId& a, const ActorId& b) { return a.key == b.key && a.type == b.type; }

// Calls `see` with each asker in a value. The macro generates the overloads for the module's own types.
template <class F>
RH_FN void each_asker(const ActorId& asker, const F& see) {
    see(asker);
}
template <class T, u32 N, class F>
RH_FN void each_asker(const Array<T, N>& items, const F& see) {
    for (u32 i = 0; i < N; i++) each_asker(items.v[i], see);
}

// Why a handler could not continue: 0 if there was no fault. From the lowest bit on, it has 3 bits of the kind, 5 of the number of
// the check, and 24 of the line: see `Site` in `kernels/actor/src/handler/cause.rs`.
typedef u32 Fault;
enum FaultKind : u32 {
    division_by_zero = 1,
    index_out_of_bounds = 2,
    clamp_bounds = 3,
    other_key = 4,
    failed_assertion = 5,
    overflowed = 6,
    uncaught_exception = 7,
};

RH_FN Fault fault(FaultKind kind, u32 line, u32 check = 0) { return line << 8 | check << 3 | (u32)kind; }
// A function, so that the compiler does not warn of unreachable code after `panic!`.
RH_FN bool is_false(bool condition) { return !condition; }
RH_FN u32 kind_of_fault(Fault fault) { return fault & 7u; }
RH_FN u32 check_of_fault(Fault fault) { return fault >> 3 & 31u; }
RH_FN u32 line_of_fault(Fault fault) { return fault >> 8; }

template <class A, class B>
struct Same {
    static constexpr bool value = false;
};
template <class A>
struct Same<A, A> {
    static constexpr bool value = true;
};

// Fills a field of another actor's message. A number of another type is a compile error, never a conversion. A compound type has
// two names, one in each module, and rustc has checked that they are the same type.
template <class T, bool is_class = __is_class(T)>
struct Fill {
    template <class Value>
    RH_FN_MEMBER void from(T& field, const Value& value) {
        static_assert(Same<T, Value>::value, "a message field is of another type than the value sent in it");
        field = value;
    }
};
template <class T>
struct Fill<T, true> {
    template <class Value>
    RH_FN_MEMBER void from(T& field, const Value& value) {
        static_assert(sizeof(T) == sizeof(Value), "a message field is of another type than the value sent in it");
        __builtin_memcpy(&field, &value, sizeof(T));
    }
};
template <class Field, class Value>
RH_FN void set(Field& field, const Value& value) {
    Fill<Field>::from(field, value);
}

// Makes a value that which zero bytes are, in place.
template <class T>
RH_FN void write_zeros(T& value) {
    for (u32 i = 0; i < sizeof(T); i++) reinterpret_cast<u8*>(&value)[i] = 0;
}

// Writes a word of a default, which has this many bytes.
template <u32 bytes>
RH_FN void put(u8* to, u64 word) {
    for (u32 i = 0; i < bytes; i++) to[i] = (u8)(word >> 8 * i);
}

// `[value; N]`
template <class T, u32 N>
RH_FN Array<T, N> repeat(T value) {
    Array<T, N> array;
    for (u32 i = 0; i < N; i++) array.v[i] = value;
    return array;
}

}  // namespace rh
#endif
