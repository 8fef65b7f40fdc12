r"""The known defects of TLC that can falsify a verdict, each with a way to find it in a jar, and with a correction.

Most defects are found by running TLC on `EXAMPLES`. A race, or a defect that needs much input, cannot be provoked like
that, so its cause is looked for in the jar's classes. A correction edits copies of those classes (see class_file.py).
Its docstring gives the cause of the defect, and the new behaviour.

To add a defect, give it an example that prints `<<NUMBER, TRUE>>` with a correct TLC, and add a row to `KNOWN`.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from checker.tla.defects.class_file import PRIVATE, PUBLIC, STATIC, VOLATILE, Classes, ClassFile
from checker.verdict.scope import Defect

EXAMPLES: Final = {
    "Defects.tla": r"""---- MODULE Defects ----
EXTENDS Integers, Sequences, FiniteSets, TLC
Top == 2147483647
ASSUME \E f \in {("b" :> 1) @@ ("a" :> 2)}, g \in {("a" :> 2) @@ ("b" :> 1)} :
           PrintT(f) /\ PrintT(g) /\ PrintT(<<726, f["a"] = 2 /\ g["a"] = 2>>)
ASSUME PrintT(<<1145, Tail([[i \in 1..2 |-> 0] EXCEPT ![2] = 7])[1] = 7>>)
ASSUME \E f \in {[[s \in SUBSET {1} |-> <<>>] EXCEPT ![{}] = ({} :> <<>>)]} :
       \E g \in {[f EXCEPT ![{1}] = <<7>>]} :
           PrintT(<<1302, DOMAIN TLCEval(f) = DOMAIN TLCEval(g)>>)
ASSUME PrintT(<<1407, [{} -> {1}] = [{} -> {2}] /\ [{1} -> {}] = [{2} -> {}]>>)
ASSUME PrintT(<<1432, Cardinality({[i \in 2..1 |-> 0], [i \in 5..1 |-> 0]}) = 1>>)
ASSUME PrintT(<<1433, Top..Top \subseteq {Top}>>)
VARIABLES count, ticks, items
Q == INSTANCE Queue WITH head <- count, count <- ticks, queue <- items
Sorted(s) == s \in [1..2 -> 3..4] /\ \A i \in 1..2 : s[i] = i + 2
Valid(s) == Sorted(s)
Good(s) == LET copy == s IN Valid(copy)
Init == count = 0 /\ ticks = 0 /\ items = <<1, 2>>
Next == Good(items') /\ UNCHANGED <<count, ticks>>
Spec == Init /\ [][Next]_<<count, ticks, items>>
Report == IF items = <<1, 2>> THEN PrintT(<<725, ~Q!CanDrop>>) /\ PrintT(<<362, Q!Later = 1>>)
          ELSE PrintT(<<798, items = <<3, 4>> >>)
Holds == FALSE ~> count = 1
====
""",
    "Queue.tla": r"""---- MODULE Queue ----
EXTENDS Integers, Sequences
VARIABLES head, count, queue
ticks == head + 1
Later == ticks
Drop == count' = 7 /\ head' = 1 /\ queue' = SelectSeq(queue, LAMBDA item : item # head') /\ queue' = <<1, 2>>
CanDrop == ENABLED Drop
====
""",
    "Defects.cfg": "SPECIFICATION Spec INVARIANT Report PROPERTY Holds\n",
}
SUCCESS: Final = "No error has been found"
"""What TLC prints at the end of `EXAMPLES`, if the liveness property holds and nothing else went wrong."""

_VALUE: Final = "tlc2/value/impl/Value"
_INTEGER: Final = "tlc2/value/impl/IntValue"
_INTERVAL: Final = "tlc2/value/impl/IntervalValue"
_SET: Final = "tlc2/value/impl/SetEnumValue"
_K_SUBSETS: Final = "tlc2/value/impl/KSubsetValue"
_FUNCTION: Final = "tlc2/value/impl/FcnRcdValue"
_LAZY: Final = "tlc2/value/impl/LazyValue"
_STATE: Final = "tlc2/tool/TLCState"
_PARTIAL_STATE: Final = "tlc2/tool/TLCStateFun"
_CONTEXT: Final = "tlc2/util/Context"
_NODE: Final = "tla2sany/semantic/LevelNode"
_FORMULA: Final = "tlc2/tool/liveness/LiveExprNode"
_CONJUNCTION: Final = "tlc2/tool/liveness/LNConj"
_TABLEAU_NODE: Final = "tlc2/tool/liveness/TBGraphNode"
_EQUALS: Final = "equals:(Ljava/lang/Object;)Z"
_LEVEL: Final = f"invokestatic tlc2/tool/Specs.getLevel:(L{_NODE};L{_CONTEXT};)I"
_IS_FINITE: Final = f"invokevirtual {_VALUE}.isFinite:()Z"
_INDEX: Final = "indexTbl:[I"


@dataclass(frozen=True, slots=True)
class Known:
    """A known defect, and what the checker does about it.

    Attributes:
        defect: The defect as a verdict names it once it is neutralised.
        correct: The function that edits TLC's classes, or None if the way in which TLC is run avoids the defect.
        is_in: The function that looks for the cause in a jar, or None if `EXAMPLES` has an example.
        if_right: What TLC prints for the example if it does not have the defect. "" means `<<NUMBER, TRUE>>`.
    """

    defect: Defect
    correct: Callable[[Classes], None] | None
    is_in: Callable[[Classes], bool] | None = None
    if_right: str = ""

    def shows_in(self, output: str) -> bool:
        """Return whether TLC's output for `EXAMPLES` shows the defect. That is never so without an example."""
        return self.is_in is None and (self.if_right or f"<<{self.defect.issue}, TRUE>>") not in output


def _keep_definitions_apart(classes: Classes) -> None:
    """TLC looks for a definition's name among the variables first. Let it look in a state without variables."""
    classes["tlc2/tool/impl/Spec"].wrap(
        f"lookup:(Ltla2sany/semantic/SymbolNode;L{_CONTEXT};L{_STATE};Z)Ljava/lang/Object;",
        f"""aload_1, instanceof tla2sany/semantic/OpDeclNode, ifne declared
        aload_0, aload_1, aload_2, getstatic {_PARTIAL_STATE}.Empty:L{_STATE};, iload 4, original, areturn
        declared: aload_0, aload_1, aload_2, aload_3, iload 4, original, areturn""",
    )


def _publish_index_safely(classes: Classes) -> None:
    """A worker may see another worker's index of a function before the index is filled. Make the field volatile."""
    classes[_FUNCTION].set_flags(_INDEX, VOLATILE)


def _check_constants_in_tableau(classes: Classes) -> None:
    """A node of the tableau checks its state predicates, but not its constants. Let it check both levels."""
    test = f"isStatePredicate:(L{_FORMULA};)Z"
    code = f"""aload_0, invokevirtual {_FORMULA}.getLevel:()I, iconst_1, if_icmpgt higher
        iconst_1, ireturn
        higher: iconst_0, ireturn"""
    classes[_TABLEAU_NODE].add(PRIVATE | STATIC, test, code)
    classes[_TABLEAU_NODE].replace("instanceof tlc2/tool/liveness/LNState", f"invokestatic {_TABLEAU_NODE}.{test}")


def _remember_enabled(classes: Classes) -> None:
    """An operator such as SelectSeq calls its LAMBDA without the flags Primed (2) and Enabled (4).

    Derive the flags from the LAMBDA's states. Only ENABLED uses partial states, and a prime makes one the first state.
    """
    operator = classes["tlc2/value/impl/OpLambdaValue"]
    operator.wrap(
        _call_of(operator),
        f"""aload_0, getfield {operator.name}.pstate:L{_STATE};, instanceof {_PARTIAL_STATE}, ifeq primed
        aload_0, aload_1, iload_2, iconst_4, ior, original, areturn
        primed: aload_0, getfield {operator.name}.state:L{_STATE};, instanceof {_PARTIAL_STATE}, ifeq outside
        aload_0, aload_1, iload_2, iconst_4, ior, iconst_2, ior, original, areturn
        outside: aload_0, aload_1, iload_2, original, areturn""",
    )


def _normalise_before_copying(classes: Classes) -> None:
    """Print sorts a copy of a function, which shares its domain but not its values. Sort the original first."""
    sort = f"aload_0, invokevirtual {_FUNCTION}.normalize:()L{_VALUE};, pop"
    classes[_FUNCTION].wrap("deepCopy:()Ltlc2/value/IValue;", f"{sort}, aload_0, original, areturn")


def _count_disjuncts_exactly(classes: Classes) -> None:
    """The number of disjuncts in a normal form can overflow, and they are then left out. Make that an error."""
    count = "checkcast tlc2/tool/liveness/LNDisj, invokevirtual tlc2/tool/liveness/LNDisj.getCount:()I"
    times = f"timesCount:(IL{_FORMULA};)I"
    code = f"iload_0, aload_1, {count}, invokestatic java/lang/Math.multiplyExact:(II)I, ireturn"
    classes[_CONJUNCTION].add(PRIVATE | STATIC, times, code)
    classes[_CONJUNCTION].replace(f"{count}, imul", f"invokestatic {_CONJUNCTION}.{times}")


def _cache_only_fixed_arguments(classes: Classes) -> None:
    """While TLC tries values for a variable, it keeps the cached value of an argument that depends on the variable.

    TLC tests the argument's level, but takes each parameter in it for a constant. Let the calls that generate states
    test the true level, and forbid caching if it is too high. Within one evaluation, the states are fixed, and caching
    stays as it is.
    """
    _remember_levels(classes)
    tool, arguments = classes["tlc2/tool/impl/Tool"], "[Ltla2sany/semantic/ExprOrOpArgNode;"
    highest = f"highestLevel:({arguments}IL{_CONTEXT};)I"  # among the first n arguments
    tool.add(
        PRIVATE | STATIC,
        highest,
        f"""iload_1, ifne more, iconst_0, ireturn
        more: aload_0, iload_1, iconst_1, isub, aaload, aload_2, {_LEVEL}
        aload_0, iload_1, iconst_1, isub, aload_2, invokestatic {tool.name}.{highest}
        invokestatic java/lang/Math.max:(II)I, ireturn""",
    )
    descriptor = f"(Ltla2sany/semantic/OpDefNode;{arguments}L{_CONTEXT};ZLtlc2/tool/coverage/CostModel;I)L{_CONTEXT};"
    bind = f"invokevirtual {tool.name}.getOpContext:{descriptor}"
    for fixed_level, method in enumerate(("getInitStatesAppl", "getNextStatesApplImpl")):
        tool.add(
            PUBLIC,
            signature := f"{method}Context:{descriptor}",
            f"""aload_2, aload_2, arraylength, aload_3, invokestatic {tool.name}.{highest}
            iconst_{fixed_level}, if_icmpgt varying
            aload_0, aload_1, aload_2, aload_3, iload 4, aload 5, iload 6, {bind}, areturn
            varying: aload_0, aload_1, aload_2, aload_3, iconst_0, aload 5, iload 6, {bind}, areturn""",
        )
        tool.replace(bind, f"invokevirtual {tool.name}.{signature}", within=method)


def _remember_levels(classes: Classes) -> None:
    """Let each argument remember its true level, plus one. A recursion would compute it again for every step."""
    expression = f"getfield {_LAZY}.expr:Ltla2sany/semantic/SemanticNode;, checkcast {_NODE}"
    compute, field = f"getfield {_LAZY}.con:L{_CONTEXT};, {_LEVEL}", f"{_LAZY}.knownLevel:I"
    classes[_LAZY].add(PRIVATE, "knownLevel:I")
    classes[_LAZY].add(
        PUBLIC,
        "trueLevel:()I",
        f"""aload_0, getfield {field}, ifne known
        aload_0, aload_0, {expression}, aload_0, {compute}, iconst_1, iadd, putfield {field}
        known: aload_0, getfield {field}, iconst_1, isub, ireturn""",
    )
    classes["tlc2/tool/Specs"].replace(f"{expression}, aload 7, {compute}", f"invokevirtual {_LAZY}.trueLevel:()I")


def _evaluate_before_except(classes: Classes) -> None:
    """TLC keeps the EXCEPTs of a lazy function in a list, which it ignores or corrupts when it evaluates the function.

    Evaluate the function first. One with an infinite domain is never evaluated, and may keep its list.
    """
    function = classes["tlc2/value/impl/FcnLambdaValue"]
    code = f"""aload_0, invokevirtual {function.name}.getDomain:()L{_VALUE};, {_IS_FINITE}, ifeq infinite
        aload_0, invokevirtual {function.name}.toFcnRcd:()L{_VALUE};, pop
        infinite: aload_0, aload_1, original, areturn"""
    for array in ("", "["):
        function.wrap(f"takeExcept:({array}Ltlc2/value/impl/ValueExcept;)L{_VALUE};", code)


def _take_no_short_cut(classes: Classes) -> None:
    """TLC reports a prefix that reaches an accepting node, without regard to fairness. Let it wait for a lasso."""
    classes[_TABLEAU_NODE].wrap("isAccepting:()Z", "iconst_0, ireturn")


def _compare_function_sets_by_members(classes: Classes) -> None:
    """TLC compares sets of functions by domain and range, although different ones give the same set if one is empty.

    In that case, compare the members. IsFiniteSet overlooks the same case, so trust its FALSE only for a basic set.
    """
    sets = classes["tlc2/value/impl/SetOfFcnsValue"]
    parts = (f"aload_0, getfield {sets.name}.{part}:L{_VALUE};" for part in ("domain", "range"))
    tests = (
        f"""{part}, instanceof tlc2/value/impl/UserValue, ifne filled{number}
        {part}, invokevirtual {_VALUE}.isEmpty:()Z, ifne empty
        filled{number}: nop"""
        for number, part in enumerate(parts)
    )
    sets.add(PUBLIC, "hasEmptyPart:()Z", f"{', '.join(tests)}, iconst_0, ireturn, empty: iconst_1, ireturn")
    sets.wrap(
        _EQUALS,
        f"""aload_0, aload_1, original, ifne equal
        aload_1, instanceof {sets.name}, ifeq different
        aload_0, invokevirtual {sets.name}.hasEmptyPart:()Z, ifeq different
        aload_1, checkcast {sets.name}, invokevirtual {sets.name}.hasEmptyPart:()Z, ifeq different
        aload_0, aload_1, invokevirtual {sets.name}.compareTo:(Ljava/lang/Object;)I, ifeq equal
        different: iconst_0, ireturn
        equal: iconst_1, ireturn""",
    )
    classes["tlc2/module/FiniteSets"].wrap(
        f"IsFiniteSet:(L{_VALUE};)Ltlc2/value/IBoolValue;",
        f"""aload_0, instanceof tlc2/value/impl/UserValue, ifne trusted
        aload_0, {_IS_FINITE}, ifne trusted
        ldc_w This TLC may wrongly take the set for infinite (tlaplus issue 1407); run `checker tlc install`
        invokestatic util/Assert.fail:(Ljava/lang/String;)V
        trusted: aload_0, original, areturn""",
    )


def _enumerate_k_subsets(classes: Classes) -> None:
    """The lazy result of kSubset is compared like a whole power set, and is not sorted. Make it an ordinary set."""
    method, explicit = classes["tlc2/value/impl/MethodValue"], f"explicit:(L{_VALUE};)L{_VALUE};"
    method.add(
        PRIVATE | STATIC,
        explicit,
        f"""aload_0, instanceof {_K_SUBSETS}, ifeq other
        new {_SET}, dup, aload_0, invokevirtual {_VALUE}.toSetEnum:()L{_VALUE};
        checkcast {_SET}, getfield {_SET}.elems:Ltlc2/value/impl/ValueVec;, iconst_0
        invokespecial {_SET}.<init>:(Ltlc2/value/impl/ValueVec;Z)V, areturn
        other: aload_0, areturn""",
    )
    method.wrap(
        _call_of(method), f"aload_0, aload_1, iload_2, original, invokestatic {method.name}.{explicit}, areturn"
    )


def _use_one_empty_interval(classes: Classes) -> None:
    """Functions are ordered by the bounds of their domain, even if it is empty. Let every empty interval be 1..0."""
    for module in ("Naturals", "Integers"):
        classes[f"tlc2/module/{module}"].wrap(
            f"DotDot:(L{_INTEGER};L{_INTEGER};)L{_INTERVAL};",
            f"""aload_0, getfield {_INTEGER}.val:I, aload_1, getfield {_INTEGER}.val:I, if_icmpgt empty
            aload_0, aload_1, original, areturn
            empty: new {_INTERVAL}, dup, iconst_1, iconst_0, invokespecial {_INTERVAL}.<init>:(II)V, areturn""",
        )


def _stop_after_largest_integer(classes: Classes) -> None:
    """The enumeration of an interval wraps around after the largest integer. End it there.

    TLC's other loops over such an interval never end, so they give no verdict.
    """
    enumerator = classes[f"{_INTERVAL}$Enumerator"]
    enumerator.wrap(
        f"nextElement:()L{_VALUE};",
        f"""aload_0, getfield {enumerator.name}.index:I
        aload_0, getfield {enumerator.name}.this$0:L{_INTERVAL};, getfield {_INTERVAL}.low:I, if_icmplt wrapped
        aload_0, original, areturn
        wrapped: aconst_null, areturn""",
    )


def _call_of(operator: ClassFile) -> str:
    """Return the signature of the method that calls an operator. Its name depends on the release."""
    descriptor = f"([L{_VALUE};I)L{_VALUE};"
    return f"apply:{descriptor}" if operator.declares(f"apply:{descriptor}") else f"eval:{descriptor}"


def _has_lazy_k_subsets(classes: Classes) -> bool:
    return _K_SUBSETS in classes and not classes[_K_SUBSETS].declares(_EQUALS)


def _patched(issue: int, effect: str) -> Defect:
    return Defect(issue, effect, "a patch")


LIVENESS_RACE: Final = Defect(971, "several workers can miss a violation of liveness", "one worker for liveness")
KNOWN: Final = (
    Known(_patched(362, "a variable hides an instance's definition of the same name"), _keep_definitions_apart),
    Known(
        _patched(439, "several workers can read wrong values of a function"),
        _publish_index_safely,
        lambda classes: classes[_FUNCTION].declares(_INDEX),
    ),
    Known(_patched(604, "a true property of liveness is refuted"), _check_constants_in_tableau, if_right=SUCCESS),
    Known(_patched(725, "ENABLED of an instantiated action is wrong"), _remember_enabled),
    Known(_patched(726, "printing a function mixes up its values"), _normalise_before_copying),
    Known(
        _patched(742, "many conditions of strong fairness hide violations of liveness"),
        _count_disjuncts_exactly,
        lambda classes: not classes[_CONJUNCTION].mentions("multiplyExact"),
    ),
    Known(_patched(798, "states are lost if operators pass on a primed variable"), _cache_only_fixed_arguments),
    Known(LIVENESS_RACE, None, lambda classes: not classes["tlc2/tool/liveness/TableauNodePtrTable"].mentions("DONE")),
    Known(_patched(1145, "an EXCEPT on a lazy function is lost in a sequence"), _evaluate_before_except),
    Known(_patched(1302, "an EXCEPT on a lazy function corrupts its copies"), _evaluate_before_except),
    Known(
        _patched(1348, "a property that fairness makes true is refuted"),
        _take_no_short_cut,
        lambda classes: (
            classes[_TABLEAU_NODE].mentions("isAccepting")
            and not classes["tlc2/tool/liveness/OrderOfSolution"].mentions("isPEMSatisfiedByStuttering")
        ),
    ),
    Known(_patched(1407, "equal sets of functions differ if a set is empty"), _compare_function_sets_by_members),
    Known(_patched(1415, "kSubset is compared without regard to k"), _enumerate_k_subsets, _has_lazy_k_subsets),
    Known(_patched(1424, "kSubset differs from the same set written out"), _enumerate_k_subsets, _has_lazy_k_subsets),
    Known(_patched(1432, "functions with an empty domain are counted twice"), _use_one_empty_interval),
    Known(_patched(1433, "an interval goes on after the largest integer"), _stop_after_largest_integer),
)
