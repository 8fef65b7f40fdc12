-------------------------------- MODULE PinMC -------------------------------
(***************************************************************************)
(* Next of Pin with all small arguments.  Nodes and maintainers may take   *)
(* any step that the replay of a trace would accept, and the promises must *)
(* still hold.                                                             *)
(*                                                                         *)
(* A report speaks for the time from the beginning of its round up to the  *)
(* next Change.  A Release does not end that time.                         *)
(***************************************************************************)
EXTENDS Pin

CONSTANTS
    Copies, IsExclusive,
    Completeness,   \* the values of an entry's isComplete
    Fragile         \* the nodes that may gain and lose anything

VARIABLES
    register,   \* in an exclusive mode, the current body
    quiet,      \* the maintainers whose rounds have begun since the last Change
    isPromised  \* whether one of them could report the pin ready since then

history == <<quiet, isPromised>>
all == <<vars, register, history>>

Fixed == [members |-> Node, replicas |-> Node, copies |-> Copies, isExclusive |-> IsExclusive]

(* Each body has one block, which keeps the models small.  Blocks are      *)
(* treated independently.                                                  *)
SmallBody == [name : Name, blocks : {1}]
SmallBlock == [name : Name, number : {1}]
SmallEntry == [body : SmallBody, isComplete : Completeness]
SmallSettings == {Fixed}
First == [name |-> "a", blocks |-> 1]

-----------------------------------------------------------------------------
(* A client's write is logged by at least one replica of the register.     *)
Environment ==
    /\ IsExclusive /\ register' \in Body \ {register}
    /\ \E n \in Node : Change(n, node[n].entries, node[n].held)
    /\ quiet' = {} /\ isPromised' = FALSE

(* A shared bucket has no registers.                                       *)
RegisterIsLinearizable ==
    BodiesIn({f \in findings' : f.isRegister /\ f.loggedAt = {}}) \subseteq IF IsExclusive THEN {register} ELSE {}

SettingsAreStable == \A m \in DOMAIN round' : round'[m].settings = Fixed

Released(n) == IF Release(n, node[n].held \ node'[n].held) THEN node[n].held \ node'[n].held ELSE {}

(* Nodes are numbers here, and those with the lowest numbers keep their    *)
(* copies.  Otherwise two maintainers might each release the copy on which *)
(* the other one relies.                                                   *)
MaintainersRankAlike ==
    \A n \in Node : \A block \in Released(n) :
        IsSurplus(block, n, {f \in node[n].since : f.isRegister \/ \A other \in f.nodes : other <= n}
                            \cup {[f EXCEPT !.held = {}] : f \in node[n].since}, Fixed)

HasLost(n) == ~Implies(node'[n].entries, node[n].entries) \/ node[n].held \ node'[n].held # Released(n)

History ==
    LET begun == {m \in DOMAIN round' : round'[m].polled = {}}
        isQuiet == \A n \in Node : ~HasLost(n)
    IN  /\ quiet' = (IF isQuiet THEN quiet ELSE {}) \cup begun
        /\ isPromised' = (isQuiet /\ (isPromised \/ \E m \in quiet : MayReport(m)))

AnyNext ==
    \/ Next /\ RegisterIsLinearizable /\ SettingsAreStable /\ MaintainersRankAlike /\ UNCHANGED register /\ History
    \/ Environment

ColdSpec == Init /\ register = First /\ quiet = {} /\ isPromised = FALSE /\ [][AnyNext]_all

(* Every node has the first body, and each maintainer has found that.      *)
WarmInit ==
    LET entries == {[body |-> First, isComplete |-> TRUE]}
    IN  /\ node = [n \in Node |-> [entries |-> entries, held |-> BlocksOf(First), pollers |-> {}, since |-> {}]]
        /\ round = <<>>
        /\ findings = [by : Maintainer, loggedAt : {{}}, isRegister : {FALSE}, nodes : {{n} : n \in Node},
                       entries : {entries}, held : {BlocksOf(First)}]
        /\ register = First /\ quiet = {} /\ isPromised = FALSE

WarmSpec == WarmInit /\ [][AnyNext]_all

(* A maintainer has one finding of each node and of the register, and so   *)
(* has each node that it has polled.                                       *)
Bounded ==
    /\ \A f, g \in findings : f.by = g.by /\ f.nodes = g.nodes /\ f.isRegister = g.isRegister => f = g
    /\ \A n \in Node : \A f, g \in node[n].since : f.nodes = g.nodes /\ f.isRegister = g.isRegister => f = g

OthersOnlyRelease ==
    \A n \in Node \ Fragile :
        /\ node'[n].entries = node[n].entries /\ node'[n].held = node[n].held \ Released(n)
        /\ node'[n].held = node[n].held => \A f \in findings' \ findings : n \in f.loggedAt => f.nodes # {n}

(* A node holds only the block of the body that its entry names.           *)
OneBodyAtATime == \A n \in Node : node'[n].held \subseteq UNION {BlocksOf(entry.body) : entry \in node'[n].entries}

(* As in the code, a round polls all nodes before it inspects any, and     *)
(* ends only then.  The nodes take their turns in order.                   *)
InOrder ==
    /\ \A m \in DOMAIN round' : \E last \in Node \cup {0} : round'[m].polled = 1..last
    /\ \A m \in DOMAIN round : round'[m].polled = {} => round[m].polled \in {{}, Node}
    /\ \A n \in Node : node'[n].since # node[n].since =>
           \A poller \in node'[n].pollers :
               IF node'[n].since = {} THEN n \notin round[poller.by].polled
               ELSE /\ round[poller.by].polled = Node
                    /\ \E last \in Node \cup {0} : UNION {f.nodes : f \in Inspections(node'[n].since)} = 1..last

-----------------------------------------------------------------------------
(* A client reads the key through the nodes that are up: its metadata from *)
(* the register or from a majority of the replicas, and each block from    *)
(* any node.                                                               *)
CanServe(up) ==
    \E body \in Body :
        /\ IF IsExclusive THEN body = register
           ELSE IsMajority({n \in up : [body |-> body, isComplete |-> TRUE] \in node[n].entries}, Fixed)
        /\ \A block \in BlocksOf(body) : \E n \in up : block \in node[n].held

(* The rule of docs/operate/pins.md.  With three replicas and two copies,  *)
(* any one node may be down.                                               *)
ReadyNeedsNoOrigin ==
    (isPromised \/ \E m \in quiet : MayReport(m)) =>
        \A up \in SUBSET Node : IsMajority(up, Fixed) /\ Cardinality(Node \ up) < Copies => CanServe(up)

THEOREM AReadyPinNeedsNoOrigin == ColdSpec \/ WarmSpec => []ReadyNeedsNoOrigin
THEOREM NodesLogEveryLoss == ColdSpec \/ WarmSpec => []NothingIsLostSilently
=============================================================================
