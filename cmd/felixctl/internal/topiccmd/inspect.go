package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
)

func (a *app) inspectCommand() *cobra.Command {
	return cli.ParentCommand("inspect", "Inspect broker partitions and subscriptions (requires node.view on the cluster)",
		nil,
		a.inspectShardCommand(), a.inspectSubsCommand())
}

// eachBroker calls work with each advertised broker address. If there are none, it calls work once with "", which
// selects the configured broker.
func eachBroker(ctx context.Context, n *nativeconn.Conn, work func(addr string) error) error {
	servers, err := n.Servers(ctx)
	if err != nil {
		return n.WrapError(ctx, "brokers", err)
	}
	if len(servers) == 0 {
		servers = []client.Server{{}}
	}
	for _, s := range servers {
		if err := work(s.Addr); err != nil {
			return err
		}
	}
	return nil
}

// ShardView is the output of "inspect partition" for one broker.
type ShardView struct {
	NodeID     string         `json:"node_id"`
	Role       string         `json:"role"`
	Phase      string         `json:"phase"`
	Serving    bool           `json:"serving"`
	Reason     string         `json:"reason,omitempty"` // set if Serving is false
	Detail     string         `json:"detail,omitempty"`
	Generation *int64         `json:"leader_epoch"`
	Leader     string         `json:"leader"`
	Tail       *int64         `json:"tail"`
	Committed  *int64         `json:"committed"`
	LeaseHeld  bool           `json:"lease_held"`
	LeaseMs    *int64         `json:"lease_remaining_ms"`
	Replicas   []ReplicaState `json:"replicas"`
}

// ReplicaState is the leader's view of one replica's progress.
type ReplicaState struct {
	NodeID     string `json:"node_id"`
	Role       string `json:"role"`
	NextOffset *int64 `json:"next_offset"`
	Lag        *int64 `json:"lag"`
	State      string `json:"state"`
	Halted     string `json:"halted,omitempty"`
}

// nilIfNegative returns a pointer to n, or nil if n is negative, which the server uses for an unknown value.
func nilIfNegative(n int64) *int64 {
	if n < 0 {
		return nil
	}
	return &n
}

func (a *app) inspectShardCommand() *cobra.Command {
	var shard uint32
	inspect := &cobra.Command{
		Use: "partition TOPIC", Aliases: []string{"shard"}, Args: cli.ExactArgs(1),
		Short:             "Show the state of a partition on each broker",
		ValidArgsFunction: a.CompleteStreams(false),
		Example:           "  felixctl inspect partition orders --partition 0",
	}
	cli.AliasFlags(inspect, map[string]string{"shard": "partition"})
	inspect.Flags().Uint32Var(&shard, "partition", 0, "partition number")
	inspect.RunE = nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		s, total, err := n.FindStream(ctx, args[0])
		if err != nil {
			return err
		}
		if int64(shard) >= int64(total) {
			return cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d)", s, shard, total)
		}
		views := []ShardView{}
		err = eachBroker(ctx, n, func(addr string) error {
			v, err := n.InspectShard(ctx, addr, s, shard)
			if err != nil {
				return n.WrapError(ctx, "inspect partition "+s.String(), err)
			}
			views = append(views, newShardView(&v))
			return nil
		})
		if err != nil {
			return err
		}
		if a.WantsJSON() {
			return a.PrintResult(views, nil, nil)
		}
		for i := range views {
			if err := a.printShardView(&views[i], s, shard, i > 0); err != nil {
				return err
			}
		}
		return nil
	})
	return inspect
}

func newShardView(v *client.ShardView) ShardView {
	out := ShardView{
		NodeID: v.NodeID, Role: v.Role, Phase: v.Phase, Serving: v.Serving, Reason: v.Reason, Detail: v.Detail,
		Generation: nilIfNegative(v.Generation),
		Tail:       nilIfNegative(v.Tail), Committed: nilIfNegative(v.Committed), Replicas: []ReplicaState{},
	}
	if v.Assignment != nil {
		out.Leader = v.Assignment.Leader
	}
	if v.Lease != nil {
		ms := v.Lease.Remaining.Milliseconds()
		out.LeaseHeld, out.LeaseMs = v.Lease.Held, &ms
	}
	for _, r := range v.Replicas {
		out.Replicas = append(out.Replicas,
			ReplicaState{r.NodeID, r.Role, nilIfNegative(r.NextOffset), nilIfNegative(r.Lag), r.State, r.Halted})
	}
	return out
}

func (a *app) printShardView(v *ShardView, s client.Stream, shard uint32, separator bool) error {
	serving := "yes"
	if !v.Serving {
		serving = "no: " + cmp.Or(v.Detail, v.Reason)
	}
	lease := "-"
	if v.LeaseMs != nil {
		lease = "lost"
		if v.LeaseHeld {
			lease = "held for another " + (time.Duration(*v.LeaseMs) * time.Millisecond).String()
		}
	}
	if separator {
		if err := a.PrintSeparator(true); err != nil {
			return err
		}
	}
	err := a.PrintFields([][]string{
		{"broker", v.NodeID},
		{"partition", fmt.Sprintf("%s/%d", s, shard)},
		{"role", v.Role},
		{"phase", v.Phase},
		{"serving", serving},
		{"generation", cli.PtrOrDash(v.Generation)},
		{"leader", cli.OrDash(v.Leader)},
		{"lease", lease},
		{"tail", cli.PtrOrDash(v.Tail)},
		{"committed", cli.PtrOrDash(v.Committed)},
	})
	if err != nil || len(v.Replicas) == 0 {
		return err
	}
	rows := make([][]string, len(v.Replicas))
	for i, r := range v.Replicas {
		state := r.State
		if r.Halted != "" {
			state += ", halted: " + r.Halted
		}
		rows[i] = []string{r.NodeID, r.Role, cli.PtrOrDash(r.NextOffset), cli.PtrOrDash(r.Lag), state}
	}
	if err := a.PrintSeparator(true); err != nil {
		return err
	}
	return a.PrintTable([]string{"REPLICA", "ROLE", "NEXT OFFSET", "LAG", "STATE"}, rows)
}

// BrokerSubs is the output of "inspect subs" for one broker.
type BrokerSubs struct {
	NodeID        string   `json:"node_id"`
	Subscriptions []SubRow `json:"subscriptions"`
}

// SubRow describes one subscription, as reported by its broker.
type SubRow struct {
	Tenant       string `json:"tenant_id"`
	Stream       string `json:"topic"`
	Shard        uint32 `json:"partition"`
	Subscriber   uint64 `json:"subscriber_id"`
	Subscription uint64 `json:"subscription_id"`
	Connection   string `json:"connection"`
	Principal    string `json:"principal"`
	Policy       string `json:"policy"`
	Queued       int64  `json:"queued"`
	Capacity     int64  `json:"capacity"`
	Dropped      int64  `json:"dropped"`
	Position     *int64 `json:"position"`
	Tail         int64  `json:"tail"`
	Behind       *int64 `json:"lag"`
	AgeMs        int64  `json:"age_ms"`
}

func (a *app) inspectSubsCommand() *cobra.Command {
	var shard int64
	var dropping bool
	inspect := &cobra.Command{
		Use: "subs [TOPIC]", Short: "List the subscriptions on each broker", Args: cli.OptionalArg,
		ValidArgsFunction: a.CompleteStreams(false),
		Example:           "  felixctl inspect subs orders --dropping",
		Long:              "List the tenant's subscriptions. If TOPIC is given, list only the subscriptions to that topic.",
	}
	cli.AliasFlags(inspect, map[string]string{"shard": "partition"})
	inspect.Flags().Int64Var(&shard, "partition", -1, "list only subscriptions to this partition; -1 means all")
	inspect.Flags().BoolVar(&dropping, "dropping", false,
		"list only subscriptions that dropped records because their queue was full")
	inspect.RunE = nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		filter := client.SubscriptionFilter{Dropping: dropping}
		if len(args) == 1 {
			name, err := a.ResolveStream(ctx, args[0])
			if err != nil {
				return err
			}
			filter.Namespace, filter.Stream = name.Namespace, name.Stream
		}
		if shard >= 0 {
			only := uint32(min(shard, 1<<31))
			filter.Shard = &only
		}
		brokers, rows := []BrokerSubs{}, [][]string{}
		names, err := brokerNames(ctx, n)
		if err != nil {
			return err
		}
		err = eachBroker(ctx, n, func(addr string) error {
			b := BrokerSubs{NodeID: names[addr], Subscriptions: []SubRow{}}
			for v, err := range n.Subscriptions(ctx, addr, filter) {
				if err != nil {
					return n.WrapError(ctx, "inspect subscriptions", err)
				}
				r := newSubRow(&v)
				b.Subscriptions = append(b.Subscriptions, r)
				rows = append(rows, r.cells(b.NodeID))
			}
			brokers = append(brokers, b)
			return nil
		})
		if err != nil {
			return err
		}
		return a.PrintResult(brokers, []string{
			"NODE", "TOPIC/PARTITION", "SUB", "CONNECTION", "PRINCIPAL", "POLICY", "QUEUE", "DROPPED", "POSITION", "TAIL",
			"BEHIND",
		}, rows)
	})
	return inspect
}

// brokerNames returns a map from broker address to node ID.
func brokerNames(ctx context.Context, n *nativeconn.Conn) (map[string]string, error) {
	servers, err := n.Servers(ctx)
	out := map[string]string{"": "-"}
	for _, s := range servers {
		out[s.Addr] = s.NodeID
	}
	return out, n.WrapError(ctx, "brokers", err)
}

func newSubRow(v *client.SubscriptionView) SubRow {
	r := SubRow{
		Tenant: v.Tenant, Stream: v.Stream.String(), Shard: v.Shard,
		Subscriber:   v.SubscriberID,
		Subscription: v.SubscriptionID, Connection: v.Peer, Principal: v.Principal, Policy: v.Policy, Queued: v.Depth,
		Capacity: v.Capacity,
		Dropped:  v.Dropped, Position: nilIfNegative(v.Position), Tail: v.Tail, AgeMs: v.Age.Milliseconds(),
	}
	if r.Position != nil {
		behind := max(r.Tail-*r.Position, 0)
		r.Behind = &behind
	}
	return r
}

func (r *SubRow) cells(node string) []string {
	return []string{
		node, fmt.Sprintf("%s/%d", r.Stream, r.Shard),
		strconv.FormatUint(r.Subscriber, 10),
		cli.OrDash(r.Connection),
		cli.OrDash(r.Principal), r.Policy, fmt.Sprintf("%d/%d", r.Queued, r.Capacity), strconv.FormatInt(r.Dropped, 10),
		cli.PtrOrDash(r.Position),
		strconv.FormatInt(r.Tail, 10), cli.PtrOrDash(r.Behind),
	}
}
