// Package replica replicates shards between nodes and decides which records are committed. The protocol is described
// in docs/design/replication.md.
//
// This package may change in any release; see docs/reference/compatibility.md.
//
// A [Manager] holds all replicas of a node. It has no goroutines, timers or sockets. Its caller supplies metadata,
// messages and ticks, and pulls messages, proposals and disk jobs, so a simulation can drive the production code
// deterministically. Clients append and wait through a [Term] and read through its [Reader]. Both fail permanently
// when this node stops leading. A follower offers its committed records through [Replica.Following].
//
// # Protocol
//
// Replicas do not vote. The controller names a leader and gives it a new leader epoch, as in Kafka. The leader then
// fences its predecessor (shard.fenced), copies the best log that it finds (shard.source), marks that log with its
// epoch (shard.markTermStart) and commits it, and only then serves (shard.mayServe). A commitRule decides which
// replicas a commit waits for (Replica.maybeCommit), and thereby which of them may lead next. A leader that full disks
// keep from committing may serve earlier; see shard.blockedByFullDisks.
//
// # The path of a record
//
// This section follows one batch that a Kafka producer sends with acks=all to a topic with three replicas. By default,
// such a topic uses commitMajority: a record is committed once the leader and one follower have stored it. The comment
// of commitRule lists the rules for other topics.
//
// No goroutine waits for the followers. Each step leaves the next one to a queue or to a callback:
//
//	producer               leader                                follower
//	   | -- Produce -----> 1. Term.Append
//	   |                   2. Manager.Pull ----- MsgAppend ----> 3. Manager.Receive
//	   |                   4. Manager.Receive <-- MsgState -----    Manager.Pull
//	   |                      Replica.maybeCommit
//	   | <-- response ---- 5. Waiter.Notify
//	consumer <-- Fetch --- 6. Reader.Read
//
// Step 1, the append. handleProduce in package kafkaproto passes the batch to broker.Shard.Append, which validates it
// and calls [Term.Append]. log.Log.Append assigns the offsets and writes the batch to the page cache. Consumers cannot
// see it yet, because it is above the high watermark. The front end then registers a [Waiter] for the batch's end
// with [Term.Await], and goes on to the connection's next request.
//
// Step 2, the send. Term.Append sends nothing itself. It ends with shard.advanceAndUnlock, where link.schedule finds
// that each follower lacks records, and puts the follower's link into the queue of its peer. That wakes the peer's
// sender in package replica/transport, which calls [Manager.Pull]. Only now does link.pullChange read the log and build
// a MsgAppend, so one message can carry several batches that were appended in the meantime.
//
// Step 3, the follower. The transport passes the message to [Manager.Receive]. shard.step ignores it if its leader
// epoch is obsolete, and shard.acceptChange if it does not continue the follower's log exactly. shard.appendTransfer
// writes the batches. The follower's own sender then pulls a MsgState (shard.stateMessage), which reports how much of
// the log is stored. If records count only after a sync, as in on_commit mode, [Replica.OnDurable] causes another
// MsgState then. The leader syncs at the same time as its followers; see [Term.Commit].
//
// Step 4, the commit. On the leader, shard.handleState records the follower's progress. Replica.maybeCommit asks
// shard.agreed for the highest offset that a majority, including the leader, has stored, and raises the high watermark
// to it. The followers learn the new high watermark from the leader's next message.
//
// Step 5, the response. Replica.publish makes the high watermark visible to readers, and collects the waiters that
// it satisfies. They are notified once the lock has been released. The producer's waiter calls produceOp.onCommit in
// package kafkaproto, which responds when all the batches of the request are committed. If min.insync.replicas exceeds
// the majority, the waiter also needs that many copies; see [Copies].
//
// Step 6, the fetch. A consumer at the end of the log has a Waiter too, which the same call of Replica.publish
// collects. Its fetch then calls [Reader.Read], which stops at the high watermark. Consumers therefore see only
// committed records.
//
// Step 7, a failover. If the leader fails, the controller names another replica and raises the leader epoch. That
// replica may be the follower that never received the batch, so it does not serve at once (shard.becomeLeader):
//
//   - It waits until a majority, including itself, has accepted the new epoch (shard.fenced). Those replicas ignore the
//     old leader from then on, so that leader can commit nothing more. They need not store the epoch, because the
//     controller has stored it, and a restarted node reads the current metadata before it receives any message.
//   - The batch was stored by a majority, and any two majorities share a replica. One of the replicas that have
//     responded therefore has the batch. The new leader copies the best of their logs (shard.source): the one that
//     ends in the latest leader epoch, and the longest among those. A marker at the end of a log counts like a record
//     of its epoch; see rank. That log continues the one that has the batch, or comes from a later leader, which began
//     with the batch by the same argument. So it contains every committed record.
//   - It commits that log together with a marker of its own epoch (shard.markTermStart), and then serves. It finds the
//     records that another replica has and its own log lacks (Replica.nextChange), and that replica truncates them
//     (shard.repairLog). No producer with acks=all has had those acknowledged.
//
// That is why an acknowledged record survives a failover. It relies on the shared replica still having what it has
// stored. A replica that may have lost unsynced records, as in a power failure, is recovering, and does not count
// toward the majority of a fence. If too few replicas are intact, the new leader waits for all replicas, intact or
// not, and takes the best log, which may lack acknowledged records.
//
// # Withdrawing a follower
//
// With one node down, a power failure on a second one would leave a single intact replica of three, and the fence would
// wait for the dead node. But that node has nothing that the other two have not had. The leader of a Quorum shard
// records that by withdrawing the follower (link.mayWithdraw). It keeps this invariant:
//
// Each committed record has been stored by a majority of the replica set that includes no withdrawn replica.
//
//   - Before it proposes a withdrawal, the leader checks that such a majority has all earlier commits and deletions.
//   - From the proposal on, it counts the follower toward no commit (link.excluded), because the proposal may take
//     effect at any time. It counts the follower again only once the metadata shows that it is reinstated.
//   - The list is part of the assignment, so later leaders exclude the same followers. A change of the replica set
//     needs the same majority (shard.setHasCommitted).
//
// A fence may then count a withdrawn follower as searched. If the searched replicas are a majority, they share a
// replica with the majority that has stored a record. That replica is not withdrawn, so it has responded and is intact.
// The responses must still come from a majority, because only they stop the old leader. If the searched replicas are
// too few, the fence waits for all, including the withdrawn ones, which have the records from before their withdrawal.
//
// The price is that a follower which returns needs the controller before it can count toward a commit. The argument
// also assumes that the metadata never goes back. The controller therefore reinstates all followers of a shard when one
// of its nodes may have been restored from a copy.
//
// # Vocabulary
//
//   - A term is a period in which one node serves a shard. The counterpart of a Raft term is the leader epoch.
//   - The assignment is the shard's metadata.Partition. A proposal is the leader's request to change it, like Kafka's
//     AlterPartition. A report is the proposal that precedes each commit under commitReported.
//   - The lease is the node's time-limited permission to serve. Heartbeats to the controller renew it, and the
//     controller declares a node down only after its lease has expired.
//   - Withdrawn, recovering and lagging are what the assignment records about a replica; see standing. A follower that
//     is neither withdrawn nor recovering is promotable. Under the rules with a lease, only such a follower may lead
//     next. Under commitMajority any replica may. The ISR that clients see is another set: metadata.Partition.InSync.
//   - A replica is ready if it could serve at once; see ready.go.
//   - A learner receives records but is not a member of the replica set yet.
//   - A marker takes the place of a new Raft leader's empty entry; see marker.go.
//
// # Invariants
//
//   - log start offset <= high watermark <= log end offset. The high watermark decreases only if the log is reset.
//   - Every possible next leader has or can fetch the records below the high watermark, unless too many replicas have
//     lost unsynced records; see shard.fenced.
//   - A record counts toward a commit once it is stored: synced in on_commit mode, and written in the other modes.
//   - A shard's leader epoch never decreases. Messages from older epochs change nothing, and follower progress counts
//     only in the epoch in which it was acknowledged.
//   - Retention and compaction remove only what a leader has permitted; see Cleanup.
//   - A failed sync stops the replica. It no longer serves or acknowledges unsynced records.
//   - Each waiter is either notified exactly once or removed by CancelWait.
//
// # Locking
//
// Each shard has one lock for all of its logs. It is held while a leader writes to the page cache, but never during a
// sync, read or notification. Replica.startMu is acquired before it, and the Manager's locks are leaves.
//
// Every input follows the same pattern: lock the shard, record the event, and call shard.advanceAndUnlock, which
// derives all consequences. Manager.Receive does the same, but returns the satisfied waiters in [Completions], for the
// transport to notify. Unexported methods require the shard's lock unless they acquire it or say otherwise.
package replica
