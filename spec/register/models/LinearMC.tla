------------------------------ MODULE LinearMC ------------------------------
(***************************************************************************)
(* The register is linearizable: it implements LinearRegister.             *)
(*                                                                         *)
(* A write takes effect when a write quorum has accepted a head that was   *)
(* built on it.  No step of a coordinator shows that instant: the client   *)
(* may be answered later, or never.                                        *)
(***************************************************************************)
EXTENDS RegisterMC

VARIABLE begun     \* operation -> how many writes had taken effect when it began

(* Operations that may write are named by their ballots, quorum reads by *)
(* numbers above all of these.                                           *)
OfRead(q) == 1000 + q

Operations == Node \cup Ballot \cup { OfRead(q) : q \in ReadId }

(* An operation at a coordinator begins here with its proposal.  Its client *)
(* began before that, so this asks for more than a client can.              *)
Begun == DOMAIN start \cup { OfRead(q) : q \in DOMAIN readStart }

Writes ==
    LET chosen == { b \in DOMAIN proposed : Chosen(b) }
    IN  IF chosen = {}
        THEN <<>>
        ELSE lineage[CHOOSE b \in chosen : \A other \in chosen : other <= b]

Responded ==
    [b \in { response.ballot : response \in responses } |-> lineage[b]]
    @@ [o \in { OfRead(q) : q \in DOMAIN readResponses } |->
           LET b == readResponses[o - OfRead(0)].ballot IN IF b = None THEN <<>> ELSE lineage[b]]

LinearInit == MCInit /\ begun = <<>>

LinearNext ==
    /\ MCNext
    /\ begun' = begun @@ [o \in Begun' \ Begun |-> Len(Writes)]

LinearSpec == LinearInit /\ [][LinearNext]_<<modelVars, begun>>

-----------------------------------------------------------------------------
Object == INSTANCE LinearRegister WITH
    Operation <- Operations, writes <- Writes, responded <- Responded

IsOneObject == Object!Spec
HasItsTypes == Object!TypeOK
ResponsesAgree == Object!ResponsesAgree

THEOREM APathBehavesLikeOneObjectInOnePlace ==
    LinearSpec => IsOneObject /\ [](HasItsTypes /\ ResponsesAgree)

-----------------------------------------------------------------------------
JustPut == { Plain("put", 1, 1) }
=============================================================================
