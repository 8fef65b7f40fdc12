------------------------------- MODULE Relay -------------------------------
(* Servers pass the highest term that they know through a bag of messages. *)
(* Written as other people write specs, with no thought of the checker.    *)
EXTENDS Integers, Bags, BagsExt

CONSTANTS Server,
          Nil,
          MaxTerm

VARIABLE term, source, coin
VARIABLE network

Init == /\ term = [s \in Server |-> 0]
        /\ source = [s \in Server |-> Nil]
        /\ coin = 0
        /\ network = EmptyBag

Raise(s) == /\ term' = [term EXCEPT ![s] = @ + 1]
            /\ source' = [source EXCEPT ![s] = Nil]
            /\ UNCHANGED <<coin, network>>

Send(s, t) == s # t /\ network' = BagAdd(network, [from |-> s, to |-> t, term |-> term[s]])
                    /\ UNCHANGED <<term, source, coin>>

Receive(m) ==
    LET s == m.to
    IN  /\ \/ /\ m.term > term[s]
              /\ term' = [term EXCEPT ![s] = m.term]
              /\ source' = [source EXCEPT ![s] = m.from]
           \/ /\ m.term <= term[s]
              /\ UNCHANGED <<term, source>>
        /\ network' = BagRemove(network, m)
        /\ UNCHANGED coin

Toss == coin' \in 1..2 /\ UNCHANGED <<term, source, network>>

Messages == \/ \E s, t \in Server : Send(s, t)
            \/ \E m \in DOMAIN network : Receive(m)

Next == \/ \E s \in Server : /\ term[s] < MaxTerm
                             /\ Raise(s)
        \/ Messages
        \/ Toss

Bounded == \A s \in Server : term[s] <= MaxTerm
=============================================================================
