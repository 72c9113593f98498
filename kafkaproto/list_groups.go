package kafkaproto

import (
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
)

// ListGroups, versions 0 to 5.
//
//	1  throttle_time_ms
//	3  flexible
//	4  state, and a filter by states
//	5  type, and a filter by types
//
// The response lists the groups that this node coordinates and the caller may access. Filters are case-insensitive, and
// an empty filter matches everything. While a shard is loading, a partial list is returned with
// COORDINATOR_LOAD_IN_PROGRESS.

func handleListGroups(c *call) {
	req := c.req.(*kmsg.ListGroupsRequest)
	resp := c.emptyResponse().(*kmsg.ListGroupsResponse)
	resp.Groups = []kmsg.ListGroupsResponseGroup{}
	states, types := newNameFilter(req.StatesFilter), newNameFilter(req.TypesFilter)
	caller := c.caller()
	var err error
	if caller.Authenticated() {
		all := caller.AllowedCluster(broker.ClusterDescribe)
		err = c.srv.opts.Groups.List(caller.Tenant, caller.Incarnation, func(o groups.Listing) bool {
			// Earlier builds stored names that no response can hold. One of them must not break the whole list.
			if max(len(o.Group), len(o.ProtocolType)) > math.MaxInt16 {
				return true
			}
			if states.matches(o.State) && types.matches(o.Type) && (all || caller.AllowedGroup(broker.GroupDescribe, o.Group)) {
				g := kmsg.NewListGroupsResponseGroup()
				g.Group, g.ProtocolType, g.GroupState, g.GroupType = o.Group, o.ProtocolType, o.State, o.Type
				resp.Groups = append(resp.Groups, g)
			}
			return true
		})
	}
	resp.ErrorCode = c.errorCode(err)
	c.reply(resp)
}

// nameFilter is a case-insensitive set of group states or types. An empty filter matches everything.
type nameFilter map[string]struct{}

func newNameFilter(names []string) nameFilter {
	f := make(nameFilter, len(names))
	for _, n := range names {
		f[strings.ToLower(strings.TrimSpace(n))] = struct{}{}
	}
	return f
}

func (f nameFilter) matches(name string) bool {
	if len(f) == 0 {
		return true
	}
	_, ok := f[strings.ToLower(name)]
	return ok
}
