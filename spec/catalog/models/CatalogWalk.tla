----------------------------- MODULE CatalogWalk ----------------------------
(***************************************************************************)
(* Random behaviours of Catalog: see Walk. Each commit is sent twice, and  *)
(* every other one is a transaction.                                       *)
(***************************************************************************)
EXTENDS Catalog, Walk

VARIABLES
    failed,   \* the attempts that have had a conflict
    helping   \* the tables whose helper has yet to write

WalkKeyOf(a) == (a + 1) \div 2
WalkTablesOf(k) == IF k % 2 = 1 THEN Table ELSE {k \div 2}

(* With more than two at once, nearly all would fail. *)
Running == {a \in Attempt \ failed : pc[a] \in {"reading", "writing"} /\ \E t \in Table : seen[a][t] # Unread}
MayRun(a) == a \in Running \/ Cardinality(Running) < 2

ToRead(a) == {t \in Own(a) : seen[a][t] = Unread}
ToWrite(a) == {t \in Own(a) : seen[a][t].intent # a}
HeldBy(a) == {t \in Table : cell[t].intent = a}

(* An attempt that completes its transaction would also resolve any other that it found. *)
MayComplete(a) == record[a] = "committed" /\ HeldBy(a) \cup HeldBy(0) = Table

NextWrite(a) ==
    \/ \E t \in Table : /\ IsFirst(t, ToWrite(a))
                        /\ Do(<<"Swap", a, t>>, Swap(a, t)) \/ Do(<<"Prepare", a, t>>, Prepare(a, t))
    \/ Do(<<"Commit", a>>, Commit(a))

Conflict(a) == pc[a] = "writing" /\ ~ENABLED NextWrite(a) /\ UNCHANGED vars

ResolveLate(t) == record[helper[t].intent] # "pending" /\ ~ENABLED Resolve(t) /\ UNCHANGED vars

Others ==
    \/ \E a \in Attempt :
        \/ \E t \in ToRead(a) : IsFirst(t, ToRead(a)) /\ Do(<<"Read", a, t>>, Read(a, t)) /\ MayRun(a)
        \/ Do(<<"Begin", a>>, Begin(a))
        \/ pc[a] = "writing" /\ Weight(3) /\ NextWrite(a)
        \/ Do(<<"Abort", a, HeldBy(a)>>, Abort(a))
        \/ MayComplete(a) /\ Weight(3) /\ Do(<<"Forget", a>>, Forget(a))
        \/ MayComplete(a) /\ \E t \in Table : IsFirst(t, HeldBy(a)) /\ Do(<<"Resolve", t, a>>, Resolve(t))
    \/ \E t \in Swept : Every(5) /\ (Do(<<"List", t>>, List(t)) \/ Do(<<"Fence", t>>, Fence(t)))

WalkInit ==
    /\ Init /\ failed = {} /\ helping = {}
    /\ step = <<"Init", KeysMax, [a \in Attempt |-> <<KeyOf(a), Own(a)>>]>>

WalkNext ==
    /\ Say([cell |-> cell, files |-> files, current |-> [t \in Table |-> Current(cell[t]).log],
            records |-> {<<a, record[a]>> : a \in {b \in Attempt : record[b] # "absent"}},
            \* The code responds only after Forget.
            acknowledged |-> {a \in Attempt : pc[a] = "acknowledged" /\ record[a] = "absent"},
            unknown |-> {a \in Attempt : pc[a] = "unknown"}])
    /\ \/ Others /\ UNCHANGED <<failed, helping>>
       \/ \E a \in Attempt \ failed :
           Do(<<"Conflict", a>>, Conflict(a)) /\ failed' = failed \cup {a} /\ UNCHANGED helping
       \/ \E t \in Table \ helping :
           Do(<<"Notice", t>>, Notice(t)) /\ helping' = helping \cup {t} /\ UNCHANGED failed
       \/ \E t \in helping :
           /\ Do(<<"Resolve", t>>, Resolve(t)) \/ Do(<<"ResolveLate", t>>, ResolveLate(t))
           /\ helping' = helping \ {t} /\ UNCHANGED failed
=============================================================================
