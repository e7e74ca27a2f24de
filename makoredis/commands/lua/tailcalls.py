"""Makes calls of library functions ordinary calls, so that their errors name the line of the script.

In redis-server `redis.call` and its like are C functions, and a C function called in tail position (`return
redis.call(…)`, the most common last line of a script) leaves the caller's frame in place: errors say
`on @user_script:7`. Here they are Lua functions, for which a tail call drops that frame. So in compiled scripts the
instruction TAILCALL becomes CALL where a library function is called; the RETURN that the compiler puts behind it makes
the two equivalent. Tail calls of the script's own functions stay, so deep tail recursion works.

What is called is traced through registers and upvalues. Scripts cannot set globals, so a global belongs to the library.
So does a field with a library function's name, if its table is a global or the script defines no field of that name.
The format is that of Lua 5.1 (`lundump.c`, `lopcodes.h`) on 64-bit little-endian machines; other headers are left
alone, which only costs the line in such errors.
"""

from collections.abc import Callable, Iterator

from makoredis.base.record import record

_HEADER = b"\x1bLuaQ\x00\x01\x04\x08\x04\x08\x00"

_MOVE, _GETUPVAL, _GETGLOBAL, _GETTABLE, _SELF, _CALL, _TAILCALL, _CLOSURE = 0, 4, 5, 6, 11, 28, 29, 36
_SETLIST = 34
"""If its operand C is 0, the next word is a number and no instruction."""
_CONSTANT_BIT = 256
"""Set in an operand that means a constant instead of a register."""
_LOADK, _LOADNIL, _SETTABLE, _JMP = 1, 3, 9, 22
_JUMP_BIAS = 131071
_KEEP_REGISTER_A = frozenset((7, 8, _SETTABLE, 23, 24, 25, 26, 30, _SETLIST, 35))
"""These write no register: the four SET instructions, EQ, LT, LE, TEST, RETURN and CLOSE."""

_LIBRARY_FIELDS = frozenset(
    b"call pcall acl_check_cmd sha1hex error_reply status_reply setresp set_repl log encode decode pack unpack rep "
    b"find match gmatch gfind gsub unpack_one unpack_limit size insert random randomseed create wrap resume band bor "
    b"bxor bnot tobit tohex lshift rshift arshift rol ror bswap encode_sparse_array encode_max_depth decode_max_depth "
    b"encode_number_precision encode_keep_buffer encode_invalid_numbers decode_invalid_numbers "
    b"decode_array_with_array_mt".split()
)


@record
class _Prototype:
    """One compiled function."""

    code: memoryview
    """Its instructions: a view, as there may be as many as memory holds."""
    code_at: int
    """Where its code starts in the dump."""
    constants: list[bytes | None]
    """The strings; other constants are None."""
    children: list["_Prototype"]
    upvalue_count: int


def keep_library_frames(binary: bytes) -> bytes:
    """Returns a dumped chunk in which calls of library functions are no tail calls."""
    return _replace_tail_calls(binary, lambda root: _library_calls(root, 0, _LIBRARY_FIELDS - set(_own_names(root))))


def keep_all_frames(binary: bytes) -> bytes:
    """Returns a dumped chunk without tail calls: for the library itself, whose functions errors call by name."""
    return _replace_tail_calls(binary, _tail_calls)


def _replace_tail_calls(binary: bytes, choose: Callable[[_Prototype], Iterator[int]]) -> bytes:
    if not binary.startswith(_HEADER):
        return binary
    patched = bytearray(binary)
    for offset in choose(_read_prototype(binary, len(_HEADER))[0]):
        patched[offset] += _CALL - _TAILCALL
    return bytes(patched)


def _instructions(prototype: _Prototype) -> Iterator[tuple[int, int]]:
    """Yields the instructions with their indexes, and skips the words that are operands of SETLIST or CLOSURE."""
    code, index = prototype.code, 0
    while index < len(code):
        instruction = code[index]
        yield index, instruction
        index += 1
        if instruction & 63 == _CLOSURE:
            index += prototype.children[instruction >> 14].upvalue_count
        elif instruction & 63 == _SETLIST and _c(instruction) == 0:
            index += 1


def _tail_calls(prototype: _Prototype) -> Iterator[int]:
    """Yields the offsets in the dump of all tail calls, including those of nested functions."""
    yield from (prototype.code_at + 4 * index for index, each in _instructions(prototype) if each & 63 == _TAILCALL)
    for child in prototype.children:
        yield from _tail_calls(child)


def _own_names(prototype: _Prototype) -> Iterator[bytes | None]:
    """Yields constants that the script may use as keys of its tables, among them all names of library functions."""
    if not _LIBRARY_FIELDS.isdisjoint(prototype.constants):
        for _, instruction in _instructions(prototype):
            if instruction & 63 == _SETTABLE:
                yield _constant(prototype, _b(instruction))
            elif instruction & 63 == _LOADK:
                yield prototype.constants[instruction >> 14]
    for child in prototype.children:
        yield from _own_names(child)


def _library_calls(prototype: _Prototype, upvalues: int, unshadowed: frozenset[bytes]) -> Iterator[int]:
    """Yields the offsets in the dump of the tail calls of library functions, including those in nested functions.

    `upvalues` and `registers` have a bit for each one that holds a part of the library. Where branches meet, it must
    do so in all of them. In doubt the tail call stays: that costs an error its line, but cannot overflow the stack.
    """
    registers, at_target = 0, dict[int, int]()
    for index, instruction in _instructions(prototype):
        registers &= at_target.pop(index, -1)
        operation, register = instruction & 63, _a(instruction)
        if operation == _TAILCALL and registers >> register & 1:
            yield prototype.code_at + 4 * index
        if operation == _JMP:
            target = index + 1 + (instruction >> 14) - _JUMP_BIAS
            at_target[target] = at_target.get(target, -1) & registers
        elif operation == _CALL:  # It overwrites the registers from its own upward.
            registers &= (1 << register) - 1
        elif operation == _LOADNIL:
            registers &= ~((2 << _b(instruction)) - (1 << register))
        elif operation not in _KEEP_REGISTER_A:
            is_library = _loads_library(prototype, instruction, registers, upvalues, unshadowed)
            registers = registers & ~(1 << register) | is_library << register
        if operation == _CLOSURE:
            child = prototype.children[instruction >> 14]
            captures = enumerate(prototype.code[index + 1 : index + 1 + child.upvalue_count])
            held = sum(_loads_library(prototype, each, registers, upvalues, unshadowed) << at for at, each in captures)
            yield from _library_calls(child, held, unshadowed)


def _loads_library(
    prototype: _Prototype, instruction: int, registers: int, upvalues: int, unshadowed: frozenset[bytes]
) -> bool:
    operation = instruction & 63
    if operation in (_GETTABLE, _SELF):
        names = _LIBRARY_FIELDS if registers >> _b(instruction) & 1 else unshadowed
        return _constant(prototype, _c(instruction)) in names
    if operation in (_MOVE, _GETUPVAL):
        return bool((registers if operation == _MOVE else upvalues) >> _b(instruction) & 1)
    return operation == _GETGLOBAL


def _constant(prototype: _Prototype, operand: int) -> bytes | None:
    return prototype.constants[operand - _CONSTANT_BIT] if operand >= _CONSTANT_BIT else None


def _a(instruction: int) -> int:
    return instruction >> 6 & 255


def _b(instruction: int) -> int:
    return instruction >> 23


def _c(instruction: int) -> int:
    return instruction >> 14 & 511


def _read_prototype(binary: bytes, at: int) -> tuple[_Prototype, int]:
    """Reads the function that starts at an offset. Returns it and the offset behind it."""
    _, at = _read_string(binary, at)
    upvalue_count = binary[at + 8]
    at += 4 + 4 + 4  # the lines where it is defined; counts of upvalues, parameters, registers
    count, at = _read_int(binary, at)
    code = memoryview(binary)[at : at + 4 * count].cast("I")
    prototype = _Prototype(code, at, [], [], upvalue_count)
    at = _read_constants(binary, at + 4 * count, prototype.constants)
    count, at = _read_int(binary, at)
    for _ in range(count):
        child, at = _read_prototype(binary, at)
        prototype.children.append(child)
    return prototype, _skip_debug(binary, at)


def _read_constants(binary: bytes, at: int, constants: list[bytes | None]) -> int:
    count, at = _read_int(binary, at)
    for _ in range(count):
        kind = binary[at]
        text: bytes | None = None
        if kind == 4:
            text, at = _read_string(binary, at + 1)
        else:
            at += {0: 1, 1: 2, 3: 9}[kind]
        constants.append(text)
    return at


def _skip_debug(binary: bytes, at: int) -> int:
    """Skips the lines of instructions and the names of local variables and upvalues."""
    count, at = _read_int(binary, at)
    count, at = _read_int(binary, at + 4 * count)
    for _ in range(count):
        at = _read_string(binary, at)[1] + 8
    count, at = _read_int(binary, at)
    for _ in range(count):
        at = _read_string(binary, at)[1]
    return at


def _read_int(binary: bytes, at: int) -> tuple[int, int]:
    return int.from_bytes(binary[at : at + 4], "little"), at + 4


def _read_string(binary: bytes, at: int) -> tuple[bytes, int]:
    """A string is stored with its size and a final zero; size 0 is none at all."""
    size = int.from_bytes(binary[at : at + 8], "little")
    return binary[at + 8 : at + 8 + max(size - 1, 0)], at + 8 + size
