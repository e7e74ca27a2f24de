# cython: language_level=3, binding=False, auto_pickle=False, cdivision=True
"""C versions of the Lua library's hottest functions: `redis.call`, the start and end of a run, and the guards.

Each C function does the ordinary case. It passes every other case to its *fallback*, the Lua function that it replaces,
before it has changed anything. So the Lua chunks remain the specification (docs/adr/0153).

Invariants

* Lua raises an error with `longjmp`, and any allocation can raise one. So a function that calls such a part of Lua's
  API is `nogil`, in which Cython allows no Python object. A function that holds objects only reads Lua's stack, or goes
  through `lua.pcall`.
* The GIL is released while Lua code runs, because lupa makes the call into Lua. Only `with gil` functions take it.
* Lua guarantees a C function 20 free places on its stack. Functions that need more call `lua.checkstack`.
"""

from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.ref cimport Py_INCREF, PyObject
from cpython.tuple cimport PyTuple_New, PyTuple_SET_ITEM
from libc.math cimport signbit
from libc.string cimport memcpy, strcmp
from posix.dlfcn cimport RTLD_NOW, dlopen, dlsym

cdef extern from "Python.h" nogil:  # These borrow their arguments.
    PyObject *Py_None
    PyObject *Py_True
    bint PyBool_Check(PyObject *)
    bint PyBytes_Check(PyObject *)
    bint PyLong_Check(PyObject *)
    bint PyTuple_Check(PyObject *)
    const char *PyBytes_AS_STRING(PyObject *)
    Py_ssize_t Py_SIZE(PyObject *)
    PyObject **PySequence_Fast_ITEMS(PyObject *)
    double PyFloat_AsDouble(PyObject *)
    double PyLong_AsDouble(PyObject *)

cdef extern from "Python.h":
    object PyObject_Vectorcall(object, PyObject **, size_t, PyObject *)

cdef enum:  # The limits of the ordinary case.
    ARGUMENTS_MAX = 1024
    PATTERN_BYTES_MAX = 1024
    POSITION_MAX = 4000  # for `unpack`
    JOINED_BYTES_MAX = 4096  # for `table.concat`
    RESULT_DEPTH_MAX = 8  # each level takes two places on the stack
    RESULT_ITEMS_MAX = 4000  # no hook interrupts the conversion

cdef enum:
    DIGITS_MAX = 20
    FLAT = 3  # as in `crossing`

# -- Lua 5.1's C API, as lupa's extension module exports it

ctypedef void *State
ctypedef int (*Function)(State) noexcept nogil

cdef enum:  # From lua.h.
    NUMBER = 3, STRING = 4, TABLE = 5
    ALL_RESULTS = -1
    GC_COUNT = 3
    FALLBACK = -10003, HELPER = -10004, OWNER = -10005, PUSH_REPLY = -10006  # the upvalues that `make_closure` sets

cdef struct Api:
    void (*call)(State, int, int) noexcept nogil
    int (*checkstack)(State, int) noexcept nogil
    void (*createtable)(State, int, int) noexcept nogil
    int (*error)(State) noexcept nogil
    int (*gc)(State, int, int) noexcept nogil
    int (*getmetatable)(State, int) noexcept nogil
    int (*gettop)(State) noexcept nogil
    void (*insert)(State, int) noexcept nogil
    int (*next)(State, int) noexcept nogil
    size_t (*objlen)(State, int) noexcept nogil
    int (*pcall)(State, int, int, int) noexcept nogil
    void (*pushboolean)(State, int) noexcept nogil
    void (*pushcclosure)(State, Function, int) noexcept nogil
    void (*pushlightuserdata)(State, void *) noexcept nogil
    void (*pushlstring)(State, const char *, size_t) noexcept nogil
    void (*pushnil)(State) noexcept nogil
    void (*pushnumber)(State, double) noexcept nogil
    void (*pushvalue)(State, int) noexcept nogil
    void (*rawgeti)(State, int, int) noexcept nogil
    void (*rawseti)(State, int, int) noexcept nogil
    void (*setfield)(State, int, const char *) noexcept nogil
    void (*settop)(State, int) noexcept nogil
    Function (*tocfunction)(State, int) noexcept nogil
    const char *(*tolstring)(State, int, size_t *) noexcept nogil
    double (*tonumber)(State, int) noexcept nogil
    void *(*touserdata)(State, int) noexcept nogil
    int (*type)(State, int) noexcept nogil

cdef Api lua
API_NAMES = b"""call checkstack createtable error gc getmetatable gettop insert next objlen pcall pushboolean pushcclosure
    pushlightuserdata pushlstring pushnil pushnumber pushvalue rawgeti rawseti setfield settop tocfunction tolstring
    tonumber touserdata type""".split()  # the fields of `Api`, in order


def link(bytes path):
    """Finds the API in a shared library. Returns whether all of it is there; nothing else may be used otherwise."""
    cdef void *library = dlopen(path, RTLD_NOW)  # not global, because the process may have another Lua
    if library == NULL or any([dlsym(library, b"lua_" + name) == NULL for name in API_NAMES]):
        return False
    for position, name in enumerate(API_NAMES):
        (<void **>&lua)[<int>position] = dlsym(library, b"lua_" + name)
    return True


cdef int fall_back(State L) noexcept nogil:
    """Calls the fallback with the arguments on the stack."""
    lua.pushvalue(L, FALLBACK)
    lua.insert(L, 1)
    lua.call(L, lua.gettop(L) - 1, ALL_RESULTS)
    return lua.gettop(L)


cdef inline int run_original(State L) noexcept nogil:
    """Runs the helper, a C function of Lua's own library, in the present frame."""
    return lua.tocfunction(L, HELPER)(L)


cdef inline bint is_plain_table(State L, int index) noexcept nogil:
    """Whether a value is a table without a metatable. Read-only tables have one."""
    if lua.type(L, index) != TABLE:
        return False
    if not lua.getmetatable(L, index):
        return True
    lua.settop(L, -2)
    return False


cdef const char *text_at(State L, int index, char *digits, size_t *size) noexcept nogil:
    """Returns a string's text, or a whole number's within `digits`, or NULL. `sprintf` takes 20 times as long."""
    cdef int kind = lua.type(L, index)
    if kind != NUMBER:
        return lua.tolstring(L, index, size) if kind == STRING else NULL
    cdef double number = lua.tonumber(L, index)
    if not -1e14 < number < 1e14 or number != <long long>number or (number == 0 and signbit(number)):
        return NULL
    cdef unsigned long long rest = <long long>(-number if number < 0 else number)
    cdef int first = DIGITS_MAX
    while rest > 0 or first == DIGITS_MAX:
        first -= 1
        digits[first] = c'0' + rest % 10
        rest //= 10
    if number < 0:
        first -= 1
        digits[first] = c'-'
    size[0] = DIGITS_MAX - first
    return digits + first


# -- the standard library; the helper is Lua's own function

cdef int match(State L) noexcept nogil:
    """Guards `find`, `match` and `gmatch`. They run no Lua code, so a call can be repeated if it fails."""
    cdef int index, count = lua.gettop(L)
    if count > 4 or lua.type(L, 1) != STRING or lua.type(L, 2) != STRING or lua.objlen(L, 2) > PATTERN_BYTES_MAX:
        return fall_back(L)
    lua.pushvalue(L, HELPER)
    for index in range(1, count + 1):
        lua.pushvalue(L, index)
    if lua.pcall(L, count, ALL_RESULTS, 0) == 0:
        return lua.gettop(L) - count
    lua.settop(L, count)
    return fall_back(L)


cdef int use_table(State L) noexcept nogil:
    """Guards `next`, `rawget` and `table.insert`, which must not bypass a read-only table."""
    return run_original(L) if lua.gettop(L) == 2 and is_plain_table(L, 1) else fall_back(L)


cdef int pairs(State L) noexcept nogil:
    """Guards `pairs`. The helper is `next`."""
    if not is_plain_table(L, 1):
        return fall_back(L)
    lua.pushvalue(L, HELPER)
    lua.pushvalue(L, 1)
    lua.pushnil(L)
    return 3


cdef int unpack(State L) noexcept nogil:
    """Guards `unpack`, which overflows on long ranges."""
    cdef int index, count = lua.gettop(L)
    if count > 3 or lua.type(L, 1) != TABLE or (count < 3 and lua.objlen(L, 1) > POSITION_MAX):
        return fall_back(L)
    for index in range(2, count + 1):
        if lua.type(L, index) != NUMBER or not 0 <= lua.tonumber(L, index) <= POSITION_MAX:
            return fall_back(L)
    return run_original(L)


cdef int tostring(State L) noexcept nogil:
    cdef char[DIGITS_MAX] digits
    cdef size_t size = 0
    cdef const char *text = text_at(L, 1, digits, &size) if lua.type(L, 1) == NUMBER else NULL
    if text == NULL:
        return run_original(L)
    lua.pushlstring(L, text, size)
    return 1


cdef int concat(State L) noexcept nogil:
    cdef char[JOINED_BYTES_MAX] joined
    cdef char[DIGITS_MAX] digits
    cdef size_t position, size = 0, gap = 0, length = 0
    cdef int count = lua.gettop(L)
    if count > 2 or lua.type(L, 1) != TABLE or (count == 2 and lua.type(L, 2) != STRING):
        return run_original(L)
    cdef const char *separator = lua.tolstring(L, 2, &gap) if count == 2 else <const char *>""
    for position in range(1, lua.objlen(L, 1) + 1):
        lua.rawgeti(L, 1, position)
        text = text_at(L, -1, digits, &size)
        lua.settop(L, count)  # the table keeps the string alive
        if text == NULL or length + size + gap > JOINED_BYTES_MAX:
            return run_original(L)
        memcpy(joined + length, text, size)
        memcpy(joined + length + size, separator, gap)
        length += size + gap
    lua.pushlstring(L, joined, length - gap if length > 0 else 0)
    return 1


# -- commands

cdef class Owner:
    """What the C functions need of one interpreter. They borrow it, so it must outlive their last call."""

    cdef object execute, number_argument, keep_array
    cdef int kb_max

    def __init__(self, execute, number_argument, keep_array, kb_max):
        self.execute, self.number_argument, self.keep_array, self.kb_max = execute, number_argument, keep_array, kb_max


cdef inline Owner owner_of(State L):
    return <Owner><void *><size_t>lua.tonumber(L, OWNER)


def invoke(handler, access, tuple argv not None):
    """Returns `handler(access, *argv[1:])` without building that tuple."""
    cdef PyObject *words[ARGUMENTS_MAX]
    if not 0 < len(argv) <= ARGUMENTS_MAX:
        return handler(access, *argv[1:])
    memcpy(words, PySequence_Fast_ITEMS(<PyObject *>argv), len(argv) * sizeof(PyObject *))
    words[0] = <PyObject *>access
    return PyObject_Vectorcall(handler, words, len(argv), NULL)


cdef enum Outcome:
    DECLINED  # Nothing has happened. Cython also returns this if there is no memory for the arguments.
    PUSHED  # The values that `_Bridge.execute` returned are on the stack, behind the helper.
    FAILED  # Lua could not take them, and its error is on the stack.


cdef int call(State L) noexcept nogil:
    """`redis.call` and `redis.pcall`. The helper is `receive_or_raise` or `receive`, which decodes unusual replies."""
    cdef Outcome outcome = execute(L)
    if outcome == DECLINED:
        return fall_back(L)
    if outcome == FAILED:
        return lua.error(L)
    if lua.gettop(L) > 2:
        lua.call(L, lua.gettop(L) - 1, 1)
    return 1


cdef Outcome execute(State L) noexcept with gil:
    cdef Owner owner = owner_of(L)
    cdef char[DIGITS_MAX] digits
    cdef size_t size = 0
    cdef int index, count = lua.gettop(L)
    if not 0 < count <= ARGUMENTS_MAX or lua.gc(L, GC_COUNT, 0) > owner.kb_max:
        return DECLINED
    argv = PyTuple_New(count)
    for index in range(1, count + 1):
        text = text_at(L, index, digits, &size)
        if text != NULL:
            word = PyBytes_FromStringAndSize(text, size)
        elif lua.type(L, index) == NUMBER:
            word = owner.number_argument(lua.tonumber(L, index))
        else:
            return DECLINED
        Py_INCREF(word)
        PyTuple_SET_ITEM(argv, index - 1, word)
    reply = owner.execute(argv)
    lua.settop(L, 0)
    lua.pushvalue(L, HELPER)
    lua.pushvalue(L, PUSH_REPLY)
    lua.pushlightuserdata(L, <PyObject *>reply)
    return PUSHED if lua.pcall(L, 1, ALL_RESULTS, 0) == 0 else FAILED


cdef int push_reply(State L) noexcept nogil:
    """Pushes a reply in the notation of `values.lua`, but decodes OK and flat arrays. The caller holds the GIL."""
    cdef PyObject *reply = <PyObject *>lua.touserdata(L, 1)
    if reply == Py_True:
        lua.createtable(L, 0, 1)
        lua.pushlstring(L, "OK", 2)
        lua.setfield(L, -2, "ok")
        return 1
    if not PyTuple_Check(reply):
        push_token(L, reply)
        return 1
    cdef PyObject **tokens = PySequence_Fast_ITEMS(reply)
    cdef int index, count = Py_SIZE(reply)
    if count > 1 and PyLong_AsDouble(tokens[1]) == FLAT:
        lua.createtable(L, count - 2, 0)
        for index in range(2, count):
            push_token(L, tokens[index])
            lua.rawseti(L, -2, index - 1)
        return 1
    lua.checkstack(L, count)  # `crossing.CHUNK_TOKENS` is within its limit
    for index in range(count):
        push_token(L, tokens[index])
    return count


cdef inline void push_token(State L, PyObject *token) noexcept nogil:
    if PyBytes_Check(token):
        lua.pushlstring(L, PyBytes_AS_STRING(token), Py_SIZE(token))
    elif token == Py_None:
        lua.pushnil(L)
    elif PyBool_Check(token):
        lua.pushboolean(L, token == Py_True)
    else:
        lua.pushnumber(L, PyLong_AsDouble(token) if PyLong_Check(token) else PyFloat_AsDouble(token))


# -- the start and the end of a run

cdef int gather(State L) noexcept nogil:
    """Returns KEYS and ARGV. They get the fallback's capacities, on which the length of a table with holes depends."""
    cdef int index, count = lua.gettop(L) - 1, key_count = <int>lua.tonumber(L, 1)
    if not 0 <= key_count <= count:
        return fall_back(L)
    lua.createtable(L, count if key_count > 0 else 0, 0)
    lua.createtable(L, count - key_count, 0)
    for index in range(1, count + 1):
        lua.pushvalue(L, 1 + index)
        lua.rawseti(L, -3 if index <= key_count else -2, index if index <= key_count else index - key_count)
    return 2


cdef int send(State L) noexcept nogil:
    """Gives an array of strings, numbers and such arrays to the owner as a list, and then returns `true`."""
    if lua.type(L, 1) == TABLE and keep_array(L):
        lua.pushboolean(L, True)
        return 1
    lua.settop(L, 1)
    return 1 if lua.type(L, 1) == STRING or lua.type(L, 1) == NUMBER else fall_back(L)


cdef bint keep_array(State L) noexcept with gil:
    cdef int items_left = RESULT_ITEMS_MAX
    array = value_on_top(L, 0, &items_left)
    if array is not None:
        owner_of(L).keep_array(array)
    return array is not None


cdef object value_on_top(State L, int depth, int *items_left):
    """Converts the value on top of the stack. Returns None if it is unusual, and may then leave more on the stack."""
    cdef size_t size = 0
    cdef int kind = lua.type(L, -1)
    items_left[0] -= 1
    if kind == STRING:
        text = lua.tolstring(L, -1, &size)
        return PyBytes_FromStringAndSize(text, size)
    if kind == NUMBER and -1e18 < lua.tonumber(L, -1) < 1e18:
        return <long long>lua.tonumber(L, -1)
    if kind != TABLE or depth == RESULT_DEPTH_MAX:
        return None
    cdef list items = []
    lua.pushnil(L)
    while lua.next(L, -2):
        if items_left[0] <= 0 or lua.type(L, -2) != NUMBER or lua.tonumber(L, -2) != len(items) + 1:
            return None
        item = value_on_top(L, depth + 1, items_left)
        if item is None:
            return None
        items.append(item)
        lua.settop(L, -2)
    return items


# -- the entry point for `package.loadlib`

cdef public int make_closure(void *L) noexcept nogil:
    """Takes the name of a C function, its fallback, its helper and the owner's address. Returns the Lua function."""
    cdef const char **names = ["match", "use_table", "pairs", "unpack", "tostring", "concat", "call", "gather", "send"]
    cdef Function *functions = [match, use_table, pairs, unpack, tostring, concat, call, gather, send]
    cdef int index = 0
    while strcmp(names[index], lua.tolstring(L, 1, NULL)) != 0:  # only the library's chunks can call this function
        index += 1
    lua.pushcclosure(L, push_reply, 0)
    lua.pushcclosure(L, functions[index], 4)
    return 1
