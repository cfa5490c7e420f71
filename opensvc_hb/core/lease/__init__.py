"""The lease: a node may run services only while it renews its lease, and a peer starts them only after that.

Theory of operation. T is the longest heartbeat timeout. Each node measures it by its own clock, and the
clocks are never compared. n1 runs a service, and n2 is its standby.

    n1 renews      n1 stops its services    n1's guardian kills them    n2 may claim
    |--------------|------------------------|---------------------------|------------>
    0              `END_SHARE` of T         a little later              T

1. n1 renews its lease when every peer has acknowledged a beat, or when it has read back a write of its slot
   (`renewal`). The lease's age counts from before that beat or write.
2. If n1 can do neither, it stops its services, and the guardian enforces that (`self_fencing`).
3. n2 writes its own slot, and then finds n1's slot unchanged for T (`claim`; `arrival` dates the silence).
   Both nodes write before they read, so they cannot both succeed.

The invariant: n1's services have ended before n2's claim succeeds. A paused virtual machine breaks it: its
clock stands still. So n2 reports the claim in each beat, and n1 then kills its services (`poison_pill`).

A stop is needless if no peer can claim. Each exception needs a proof of that:

| module | n1 keeps its services, or waits, because |
|---|---|
| `waiver` | n1's slot forbids n2 to claim |
| `pledge` | n2 has promised not to claim for some minutes |
| `stall` | n2's answer or slot shows that n2 has not claimed during n1's stall |
| `replica_wait` | the programs are dead, and the pending writes can reach no disk that n2 uses |

After a loss of the lease, `start_pace` limits how many services start at once.
"""
