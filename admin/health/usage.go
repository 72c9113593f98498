package health

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/units"
)

const (
	// maxListedAccounts limits the accounts that one node lists.
	maxListedAccounts = 100
	// maxListedRejections limits the rejected accounts that a node lists as notices.
	maxListedRejections = 3
)

// accountsMethod lists a node's largest accounts in a tenant, or in all tenants if that is empty.
var accountsMethod = rpc.NewMethod[string, []apitypes.Account]("Health.Accounts", rpc.Control)

func (n *Node) accounts(_ context.Context, _ ids.NodeID, tenant string) (list []apitypes.Account, _ error) {
	for _, u := range n.Memory.Usage() {
		if len(list) < maxListedAccounts && (tenant == "" || u.Tenant == tenant) {
			list = append(list, apitypes.Account{
				NodeID: string(n.ID), Resource: u.Component.String(), Tenant: u.Tenant, User: u.User,
				UsedBytes: u.UsedBytes, LimitBytes: u.LimitBytes, Rejected: u.Rejected,
			})
		}
	}
	return list, nil
}

// rejections describes the accounts that were rejected recently. They do not make the node unhealthy, because one user
// could otherwise take it out of service or block an upgrade.
func (n *Node) rejections() (notices []string) {
	rejected := n.Memory.Rejections()
	for _, u := range rejected[:min(len(rejected), maxListedRejections)] {
		notices = append(notices, describeRejection(u))
	}
	return notices
}

// describeRejection names the limit that u has reached, and the remedy.
func describeRejection(u budget.Usage) string {
	who := "the node"
	switch {
	case u.User != "":
		who = fmt.Sprintf("%q of tenant %s", u.User, u.Tenant)
	case u.Tenant != "":
		who = "tenant " + u.Tenant
	}
	if u.Component == budget.KafkaConnections || u.Component == budget.NativeConnections {
		// Their number is limited too, and a release closes none.
		return fmt.Sprintf("%s has used up its share of %s; see felixctl usage ls, and the max_connections settings "+
			"if memory is left", who, u.Component)
	}
	remedy := "see felixctl usage ls and usage release"
	switch u.Component {
	case budget.CommittedOffsets:
		remedy += ", whose flag --transactional-ids keeps the offsets of groups"
	case budget.RecordIDs:
		remedy = "lower the felix.id.window.ms of its topics, or raise memory_budget_bytes"
	default:
	}
	return fmt.Sprintf("%s has used up its share of %s with %s; %s",
		who, u.Component, units.FormatBytes(u.UsedBytes), remedy)
}

// Accounts returns the largest accounts of each node, in one tenant or in all if tenant is empty. Rejected accounts
// come first. missing lists the nodes that did not respond.
func (c Cluster) Accounts(ctx context.Context, tenant string) (all []apitypes.Account, missing []string) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	for r := range accountsMethod.Broadcast(ctx, c.RPC, c.targets(c.controllers()), tenant) {
		if all = append(all, r.Value...); r.Err != nil {
			missing = append(missing, string(r.From.ID))
		}
	}
	slices.SortStableFunc(all, func(a, b apitypes.Account) int {
		switch {
		case a.Rejected == b.Rejected:
			return cmp.Or(cmp.Compare(b.UsedBytes, a.UsedBytes), cmp.Compare(a.NodeID, b.NodeID))
		case a.Rejected:
			return -1
		default:
			return 1
		}
	})
	slices.Sort(missing)
	return all, missing
}
