package rpc

import (
	"context"
	"slices"
)

// role is the least that a certificate must allow for a call.
type role uint8

const (
	controller role = iota // the zero value, so that a name that is missing from access is denied to brokers
	broker                 // any certificate, including one with peer.BrokerOnlyUnit
)

// access lists all requests between nodes: the methods of rpc.proto and the byte streams of package peer.
// Each entry for brokers states what keeps it within a broker's own business. See docs/design/rpc.md.
var access = map[string]role{
	// The metadata log holds the signing keys.
	"raft":                          controller,
	"Raft.Join":                     controller,
	"Raft.Status":                   controller,
	"Postgres.Ping":                 controller,
	"Controller.Hash":               controller,
	"Controller.RemoveMember":       controller,
	"Controller.MaxMetadataVersion": controller,
	// This deletes any tenant's groups and transactional IDs.
	"Release.Shard": controller,
	// Only the nodes of release 0.4.0 call or serve this.
	"Release.ScheduleAuthors": controller,
	// These delete the records and queues of any tenant, and reveal their number.
	"Actions.Inspect": controller,
	"Actions.Apply":   controller,
	// This accepts the tokens of the REST API, which a broker sees when it relays a request.
	"api-kafka": controller,
	// These read any log and pause transactions.
	"Backup.Read": controller,
	"Backup.Cut":  controller,
	// These set the offsets of groups, and delete records of mirrored topics.
	"Mirrors.CopyGroup":    controller,
	"Mirrors.CopiedGroups": controller,
	"Mirrors.Applied":      controller,
	"Queues.ApplyPage":     controller,
	"Schedules.ApplyPage":  controller,
	// These give up tiered records.
	"Health.AcceptTierLoss": controller,
	"Health.TakeOverTier":   controller,

	// The receiver authenticates the client again, and authorizes the request for that client.
	"API.Relay":       broker,
	"Streams.Publish": broker,
	"Streams.FindIDs": broker,
	"Caches.Execute":  broker,
	"console-kafka":   broker,
	// Likewise for a broker. Only a full certificate may send a verified identity in place of the credential.
	"Schemas.Execute":        broker,
	"HTTP.Execute":           broker,
	"HTTP.Wait":              broker,
	"Jobs.Claim":             broker,
	"Jobs.Await":             broker,
	"Jobs.Update":            broker,
	"Jobs.Count":             broker,
	"Jobs.Cancel":            broker,
	"Jobs.List":              broker,
	"Jobs.ChangeDeadLetters": broker,
	"Jobs.Publish":           broker,
	"Jobs.Size":              broker,
	"Jobs.Manage":            broker,
	// This returns a secret key only in return for a recent signature that was made with it.
	"Controller.VerifySignature": broker,
	// A command concerns the sender, or carries a client's credential. See controller.maySend.
	"Controller.Propose": broker,

	// The receiver takes the sender's identity from its certificate.
	"Liveness.Heartbeat":        broker,
	"Broker.SetUsage":           broker, // accepted only from a broker with a lower ID
	"replication/1":             broker, // only for the shards that are assigned to the sender
	"catch-up/1":                broker, // likewise
	"Transactions.Enlist":       broker, // only partitions of which the sender has a replica
	"Transactions.WriteMarkers": broker, // only if the sender has a replica of a coordinator's shard
	"Transactions.Resolve":      broker, // aborts only for a partition of which the sender has a replica
	"Schedules.Open":            broker, // only if the sender leads the topic's partition 0
	"Schedules.Write":           broker, // likewise
	"Schedules.Search":          broker, // likewise
	"Schedules.Locate":          broker, // likewise
	"Queues.Seek":               broker, // only if the sender coordinates groups
	"Queues.Follow":             broker, // likewise
	"Queues.Delete":             broker, // likewise
	"Queues.Publish":            broker, // only to the dead-letter topic of a queue that the sender leads
	"Queues.Extend":             broker, // only if the sender leads a partition of the topic; moves no existing queue
	"Queues.Unreserve":          broker, // likewise; deletes only a group that no request has used
	"Queues.LockWorker":         broker, // can only postpone the retries of jobs
	"Queues.CreateIfEmpty":      broker, // moves no existing queue, and repeats no job of a deleted one
	"Queues.Reserve":            broker, // likewise

	// The feed omits signing keys and logins. It has the passwords and client keys of mirrors, which every broker needs.
	"Controller.Feed": broker,
	// A check can make the shard's leader repair its manifest and replace damaged objects. It cannot accept a loss.
	"Health.CheckTier": broker,
	// The list has no records. Reading it can open the shard's queue state log.
	"Queues.DeadLetters": broker,
	// Likewise. A page has offsets, times and hashes of keys.
	"Queues.ReadPage": broker,

	// These only report state, and return no records, private keys or tokens.
	"Controller.Sync":          broker,
	"Controller.Leader":        broker,
	"Controller.Members":       broker,
	"Liveness.Clock":           broker,
	"ping/1":                   broker,
	"Health.Report":            broker,
	"Health.Accounts":          broker,
	"Health.ImageVersion":      broker,
	"Health.Disk":              broker,
	"Broker.Usage":             broker,
	"Broker.Watermarks":        broker,
	"Broker.SchemaRejections":  broker,
	"Broker.RecordsSince":      broker,
	"Broker.OldestRecord":      broker,
	"Schemas.Check":            broker,
	"Queues.Describe":          broker,
	"Schedules.FindEmpty":      broker,
	"Queues.Groups":            broker,
	"ShareGroups.Subscription": broker,
	"Mirrors.Status":           broker,
	"Console.Activity":         broker,
	"Console.Lag":              broker,
	"Console.Certificate":      broker,
}

// BrokerMayDial implements peer.Options.BrokerMayDial. Every lane is open, because calls are checked one by one.
func BrokerMayDial(service string) bool {
	return access[service] == broker || slices.Contains(lanes, Lane(service))
}

// BrokerOnly reports whether this node has a broker-only certificate, so that FromBroker is true for its remote calls.
func (e *Endpoint) BrokerOnly() bool { return e.peers != nil && e.peers.BrokerOnly() }

type brokerOnlyKey struct{}

// FromBroker reports whether the caller of the handler that received ctx has a broker-only certificate.
// It is false for a local call.
func FromBroker(ctx context.Context) bool {
	brokerOnly, _ := ctx.Value(brokerOnlyKey{}).(bool)
	return brokerOnly
}

// withCaller sets the result of FromBroker.
func withCaller(ctx context.Context, brokerOnly bool) context.Context {
	if FromBroker(ctx) == brokerOnly {
		return ctx
	}
	return context.WithValue(ctx, brokerOnlyKey{}, brokerOnly)
}
