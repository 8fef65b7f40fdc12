----------------------------- MODULE Membership -----------------------------
(***************************************************************************)
(* How one path's register moves from one replica set to the next, without *)
(* a log, while coordinators of any earlier epoch go on.                   *)
(*                                                                         *)
(* The membership is a sequence of epochs.  A move begins with an epoch in *)
(* which every quorum is one of both sets (Joint). The node that gains the *)
(* slot fences a quorum of the source, so that earlier epochs can decide   *)
(* nothing more.  If they agree on a head it copies that, and otherwise it *)
(* has the head chosen again.  Then the move may finish, and the node that *)
(* lost the slot drops it.                                                 *)
(*                                                                         *)
(* An attempt belongs to one epoch, and counts only replies given in it.   *)
(* A link carries its sender's epoch ahead of all else, so a node is never *)
(* behind a request, and it refuses those from earlier epochs.  A restart  *)
(* takes it back to the epoch that it has recorded, so only that is a      *)
(* variable here: a node may answer in any later one.                      *)
(*                                                                         *)
(* MembershipRegisterMC adds the register that holds the epochs, with      *)
(* operators that race, and MembershipLostMC a disk that is lost.          *)
(*                                                                         *)
(* What this leaves out.  What a head means: here it is the ballots whose  *)
(* writes it includes, and any may be a deletion.  Parts: a node takes a   *)
(* head only once it has them, so a head stands for its parts.  Moves with *)
(* several receivers, or none; claims; read leases; the parts of uploads   *)
(* that no head names yet: simulated clusters cover those.                 *)
(*                                                                         *)
(* The code: impl/protocol/membership.py, impl/cluster/endpoint.py,        *)
(* impl/node/membership.                                                   *)
(***************************************************************************)
EXTENDS Joint, Sequences

CONSTANTS Node, Ballot, First   \* First is the side on which the slot begins

VARIABLES
    epochs,        \* the views so far
    kept,          \* [Node -> epoch]  durable: the node answers in no earlier one
    row,           \* [Node -> Row]    durable; without `exists`, it is the slot's floor
    attempt,       \* [Ballot -> Attempt]
    copy           \* how far the receiver has come in this move

vars == <<epochs, kept, row, attempt, copy>>

None == 0
NoRow == [exists |-> FALSE, promised |-> None, accepted |-> None, head |-> <<>>]
Unused == [epoch |-> None, isProposed |-> FALSE, isRead |-> FALSE, nodes |-> {},
           found |-> None, head |-> <<>>]
NoCopy == [fenced |-> {}, isListed |-> FALSE, isCopied |-> FALSE, begun |-> {}]

Now == Len(epochs)
Last == epochs[Now]
Stable(side) == [source |-> side, target |-> side]

Init ==
    /\ epochs = <<Stable(First)>>
    /\ kept = [n \in Node |-> 1]
    /\ row = [n \in Node |-> NoRow]
    /\ attempt = [b \in Ballot |-> Unused]
    /\ copy = NoCopy

-----------------------------------------------------------------------------
(* The register.  Several nodes may take a step at once, so that models can skip orders. *)

Responses(nodes, e) == \A n \in nodes : n \in NodesOf(epochs[e]) /\ kept[n] <= e

(* As Found of Register: by ballot, and among floors by the generations that were forgotten. *)
Newest(rows) ==
    CHOOSE r \in rows : \A other \in rows :
        \/ other.accepted < r.accepted
        \/ other.accepted = r.accepted /\ Len(other.head) <= Len(r.head)

HighestPromise(rows) == CHOOSE b \in { r.promised : r \in rows } : \A r \in rows : r.promised <= b

AgreeOn(nodes, b) == \A n \in nodes : row[n].accepted = b

(* Nodes promise b in epoch e.  With a quorum, what was found is proposed, and one more write. *)
Promise(nodes, b, e) ==
    LET a == attempt[b]
        before == [NoRow EXCEPT !.accepted = a.found, !.head = a.head]
        found == Newest({before} \cup { row[n] : n \in nodes })
    IN
    /\ ~a.isProposed
    /\ a.epoch \in {None, e}
    /\ Responses(nodes, e)
    /\ \A n \in nodes : b > row[n].promised
    /\ row' = [n \in Node |->
           IF n \in nodes THEN [row[n] EXCEPT !.exists = TRUE, !.promised = b] ELSE row[n]]
    /\ attempt' = [attempt EXCEPT ![b] =
           IF IsQuorum(epochs[e], a.nodes \cup nodes, ReadSize)
           THEN [Unused EXCEPT !.epoch = e, !.isProposed = TRUE, !.head = Append(found.head, b)]
           ELSE [a EXCEPT !.epoch = e, !.nodes = @ \cup nodes,
                          !.found = found.accepted, !.head = found.head]]
    /\ UNCHANGED <<epochs, kept, copy>>

Accept(nodes, b) ==
    /\ attempt[b].isProposed
    /\ Responses(nodes, attempt[b].epoch)
    /\ \A n \in nodes : b >= row[n].promised
    /\ row' = [n \in Node |->
           IF n \in nodes
           THEN [exists |-> TRUE, promised |-> b, accepted |-> b, head |-> attempt[b].head]
           ELSE row[n]]
    /\ attempt' = [attempt EXCEPT ![b].nodes = @ \cup nodes]
    /\ UNCHANGED <<epochs, kept, copy>>

(* Healing, as in Register.  It can carry a proposal into a later epoch than its own. *)
Adopt(n, other, e) ==
    /\ Responses({n, other}, e)
    /\ row[other].accepted > row[n].accepted
    /\ row[other].accepted >= row[n].promised
    /\ row' = [row EXCEPT ![n] = [row[other] EXCEPT !.promised = row[other].accepted]]
    /\ UNCHANGED <<epochs, kept, attempt, copy>>

IsReadable(nodes, b, e) ==
    Responses(nodes, e) /\ IsQuorum(epochs[e], nodes, BothSize) /\ AgreeOn(nodes, b)

(* A read in one round trip returns b, in whichever epoch that was proposed. *)
Read(nodes, b, e) ==
    /\ IsReadable(nodes, b, e)
    /\ attempt' = [attempt EXCEPT ![b].isRead = TRUE]
    /\ UNCHANGED <<epochs, kept, row, copy>>

IsAcknowledged(b) ==
    attempt[b].isProposed /\ IsQuorum(epochs[attempt[b].epoch], attempt[b].nodes, WriteSize)

(* A client may have been answered. *)
Chosen(b) == IsAcknowledged(b) \/ attempt[b].isRead

(* As in Healing, but only in an epoch without a move, which the node has recorded: in an *)
(* earlier one, it would make a quorum with a node that still has what was deleted.       *)
(* Nor may a move have begun since (spec/FOUND.md).  Nodes cannot know that.  So in the   *)
(* code, an epoch without collection comes before each move, and a quorum records it.     *)
Collect(n, e) ==
    /\ e = Now
    /\ ~IsMoving(epochs[e])
    /\ Responses(NodesOf(epochs[e]) \cup {n}, e)
    /\ row[n].accepted # None
    /\ \A other \in NodesOf(epochs[e]) :
           \/ row[other].accepted = row[n].accepted
           \/ row[other].accepted = None /\ row[other].promised >= row[n].accepted
    /\ row' = [row EXCEPT ![n].exists = FALSE, ![n].accepted = None]
    /\ kept' = [kept EXCEPT ![n] = e]
    /\ UNCHANGED <<epochs, attempt, copy>>

-----------------------------------------------------------------------------
(* A move. *)

ReceiverIn(e) == CHOOSE n \in Gaining(epochs[e]) : TRUE
Receiver == ReceiverIn(Now)
Recorded(nodes) == [n \in Node |-> IF n \in nodes THEN Now ELSE kept[n]]

(* One move at a time.  The receiver has nothing of the slot, and takes no late request: *)
(* what it had may have been deleted and forgotten since.                                *)
Begin(side) ==
    LET view == [source |-> Last.target, target |-> side] IN
    /\ ~IsMoving(Last)
    /\ Cardinality(Gaining(view)) = 1
    /\ \A n \in Gaining(view) : ~row[n].exists
    /\ kept' = Recorded(Gaining(view))
    /\ epochs' = Append(epochs, view)
    /\ copy' = NoCopy
    /\ UNCHANGED <<row, attempt>>

(* Nodes of the source record the epoch, and then tell the receiver their floors, and whether *)
(* they have a row.  A mere promise counts: a proposal may rest on it.  So does a row of the  *)
(* receiver, to which floors do not apply.                                                    *)
Fence(nodes) ==
    LET floors == { row[n] : n \in { m \in nodes \cup {Receiver} : ~row[m].exists } }
        raised == [Newest(floors) EXCEPT !.promised = HighestPromise(floors)]
    IN
    /\ IsMoving(Last)
    /\ nodes \subseteq Last.source.replicas \ copy.fenced
    /\ kept' = Recorded(nodes \cup {Receiver})
    /\ row' = [row EXCEPT ![Receiver] = IF @.exists THEN @ ELSE raised]
    /\ copy' = [copy EXCEPT !.fenced   = @ \cup nodes,
                            !.isListed = @ \/ \E n \in nodes \cup {Receiver} : row[n].exists,
                            !.begun    = { b \in Ballot : attempt[b].epoch # None }]
    /\ UNCHANGED <<epochs, attempt>>

(* The receiver copies a row that is at rest.  The source writes nothing for it, and one message *)
(* carries many paths.  A quorum of the source agrees on b, so b includes all that was chosen.   *)
(* The receiver takes over their promises as well: a proposal of an earlier epoch may rest on    *)
(* them, and nothing below that may be chosen by the target.  Its own floor does not bind it, as *)
(* that is about other paths, or about this one before b.  A promise in a row does: a restart    *)
(* may have taken it back to a move that has finished.                                           *)
Copy(nodes, b, e) ==
    LET r == ReceiverIn(e)
        theirs == { row[n] : n \in nodes }
        promised == HighestPromise(theirs \cup {row[r]})
    IN
    /\ IsMoving(epochs[e])
    /\ nodes \subseteq epochs[e].source.replicas
    /\ Responses(nodes \cup {r}, e)
    /\ \A n \in nodes \cup {r} : kept[n] = e
    /\ Cardinality(nodes) >= BothSize(epochs[e].source)
    /\ AgreeOn(nodes, b)
    /\ ~row[r].exists \/ row[r].promised <= b \/ row[r].accepted = b
    /\ row' = [row EXCEPT ![r] = [Newest(theirs) EXCEPT !.promised = promised]]
    /\ copy' = [copy EXCEPT !.isCopied = @ \/ e = Now]
    /\ UNCHANGED <<epochs, kept, attempt>>

(* A round that began after the fence has a higher ballot than any proposal of an earlier epoch. *)
IsChosenAgain == \E b \in Ballot \ copy.begun : IsAcknowledged(b) /\ Receiver \in attempt[b].nodes

HasReceived ==
    /\ Cardinality(copy.fenced) >= BothSize(Last.source)
    /\ copy.isListed => copy.isCopied \/ IsChosenAgain

EndAt(side) ==
    /\ IsMoving(Last)
    /\ epochs' = Append(epochs, Stable(side))
    /\ copy' = NoCopy
    /\ UNCHANGED <<kept, row, attempt>>

Finish == HasReceived /\ EndAt(Last.target)

(* The source has been part of every quorum. *)
Abandon == EndAt(Last.source)

(* The only step that removes a copy.  The node has read the latest epoch by quorum. *)
Drop(n) ==
    /\ row[n].exists
    /\ n \notin NodesOf(Last)
    /\ kept' = Recorded({n})
    /\ row' = [row EXCEPT ![n] = NoRow]
    /\ UNCHANGED <<epochs, attempt, copy>>

Majority(replicas) == Side(replicas, Cardinality(replicas) \div 2 + 1)

Next ==
    \/ \E nodes \in (SUBSET Node) \ {{}} :
           \/ \E b \in Ballot : Accept(nodes, b)
           \/ \E b \in Ballot, e \in 1..Now :
                  Promise(nodes, b, e) \/ Read(nodes, b, e) \/ Copy(nodes, b, e)
           \/ Fence(nodes)
           \/ Begin(Majority(nodes))
    \/ \E n \in Node : Drop(n) \/ \E e \in 1..Now : Collect(n, e) \/ \E m \in Node : Adopt(n, m, e)
    \/ Finish
    \/ Abandon

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
Includes(head, earlier) == Len(earlier) <= Len(head) /\ SubSeq(head, 1, Len(earlier)) = earlier

(* Whatever their epochs, no proposal overwrites a chosen one unseen. *)
AgreementAcrossEpochs ==
    \A b, later \in Ballot : Chosen(b) /\ later > b /\ attempt[later].isProposed =>
        Includes(attempt[later].head, attempt[b].head)

(* Any quorum that still answers, in any epoch, finds every write that was acknowledged. *)
IsCurrentAmong(voters) ==
    \A b \in Ballot : Chosen(b) =>
        \A e \in 1..Now : \A nodes \in SUBSET { n \in voters : Responses({n}, e) } :
            IsQuorum(epochs[e], nodes, ReadSize) =>
                Includes(Newest({ row[n] : n \in nodes }).head, attempt[b].head)

EveryQuorumIsCurrent == IsCurrentAmong(Node)
=============================================================================
