package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/units"
)

func nodeScreens() []screen {
	id := func(r *request) string { return r.path("id") }
	nodeCommand := func(name string, yes bool) func(*request) command {
		return func(r *request) command { return felixctl("node", name).arg(id(r)).on("yes", yes) }
	}
	return []screen{
		{path: "/nodes", section: "nodes", template: "nodes", load: loadNodes},
		{
			path: "/nodes/{id}", section: "nodes", template: "node", load: loadNode,
			actions: map[string]action{
				"undrain": {command: nodeCommand("undrain", false), run: undrainNode},
				"remove":  {command: nodeCommand("rm", true), confirm: id, run: removeNode},
			},
		},
		{
			path: "/nodes/{id}/drain", section: "nodes", template: "node-drain",
			load: func(r *request) (any, error) {
				change, err := r.previewDrain()
				return &change, err
			},
			actions: map[string]action{"drain": {
				command: func(r *request) command {
					return nodeCommand("drain", true)(r).on("force", cmp.Or(r.value("unplaceable"), "0") != "0")
				},
				confirm: id, run: drainNode,
			}},
		},
		{path: "/moves", section: "nodes", template: "moves", load: loadMoves, actions: moveActions()},
	}
}

// member is a broker or a controller.
type member struct {
	apitypes.NodeHealth
	apitypes.PlacedNode // zero unless it is a broker

	Disk diskUsage
	// Total is the most shards that this console has seen remaining in the drain. The cluster does not store it.
	Total int64
}

// State returns the lifecycle, corrected by the node's own response. The metadata lags while a lease runs out, and
// stands still without a controller majority.
func (m member) State() string {
	switch state := cmp.Or(m.Node.Status.Lifecycle, "live"); {
	case !m.Responding && (state == "live" || state == "draining"):
		return "not responding"
	case state == "draining" && m.Remaining() == 0:
		return "drained"
	default:
		return state
	}
}

// Draining reports whether the node is being drained or has been.
func (m member) Draining() bool { return m.Placement.Remaining != nil }

// Remaining returns the number of shards that a drain has yet to move.
func (m member) Remaining() int64 { return int64(*cmp.Or(m.Placement.Remaining, new(0))) }

// Done returns the number of shards that a drain has moved.
func (m member) Done() int64 { return m.Total - m.Remaining() }

// Tone returns the class of the state's badge.
func (m member) Tone() string {
	return map[string]string{
		"live": "ok", "draining": "warn", "drained": "info", "down": "bad", "not responding": "bad",
	}[m.State()]
}

// Heartbeat describes the age of the latest heartbeat.
func (m member) Heartbeat() string {
	if m.HeartbeatAgeMillis == nil {
		return "–"
	}
	return units.FormatDuration(time.Duration(*m.HeartbeatAgeMillis)*time.Millisecond) + " ago"
}

func (r *request) listNodes() ([]member, error) {
	brokers, err := getAll[apitypes.PlacedNode](r, apiPath("nodes"))
	if err != nil {
		return nil, err
	}
	var health apitypes.ReplicationPage
	if err := r.get(apiPath("placement", "replication")+"?limit=1", &health); err != nil {
		return nil, err
	}
	byID := map[string]member{}
	for _, b := range brokers {
		byID[b.Node.NodeID] = member{
			NodeHealth: apitypes.NodeHealth{NodeID: b.Node.NodeID, Zone: b.Node.Spec.Zone}, PlacedNode: b,
		}
	}
	for _, h := range health.Nodes {
		byID[h.NodeID] = member{
			NodeHealth: h, PlacedNode: byID[h.NodeID].PlacedNode,
			Disk: diskUsage{h.DiskUsedBytes, h.DiskTotalBytes - h.DiskUsedBytes},
		}
	}
	r.console.drains.update(byID)
	return slices.SortedFunc(maps.Values(byID), func(a, b member) int { return strings.Compare(a.NodeID, b.NodeID) }), nil
}

// drainTotals remembers member.Total. It is safe for concurrent use.
type drainTotals struct {
	mu     sync.Mutex
	byNode map[string]int64
}

// update sets the Total of the members that are draining, and forgets the drains that have ended.
func (d *drainTotals) update(members map[string]member) {
	d.mu.Lock()
	defer d.mu.Unlock()
	totals := map[string]int64{}
	for id, m := range members {
		if m.Draining() {
			m.Total = max(d.byNode[id], m.Remaining())
			members[id], totals[id] = m, m.Total
		}
	}
	d.byNode = totals
}

func loadNodes(r *request) (any, error) { return r.listNodes() }

type nodePage struct {
	member
	Moves     apitypes.Moves // only those that involve the node
	Stalled   string         // why a drain cannot finish
	MayManage bool
	Removal   nodeRemoval
}

// nodeRemoval is the preview of a removal.
type nodeRemoval struct {
	preview
	Unplaceable int // the shards that the user accepts to be short of a replica
}

func loadNode(r *request) (any, error) {
	members, err := r.listNodes()
	if err != nil {
		return nil, err
	}
	id := r.path("id")
	i := slices.IndexFunc(members, func(m member) bool { return m.NodeID == id })
	if i < 0 {
		return nil, notFound("Node %s does not exist.", id)
	}
	page := nodePage{member: members[i], MayManage: r.grants().AllowedNode(auth.NodeManage, id)}
	if page.MayManage && !r.isBackground() { // a refresh leaves the dialogs alone
		page.Removal = previewRemoval(r, page.member)
	}
	err = r.get(apiPath("shard-moves"), &page.Moves)
	page.Moves.Items = slices.DeleteFunc(page.Moves.Items, func(m apitypes.Move) bool {
		return !slices.Contains(m.Origin, id) && !slices.Contains(m.Target, id)
	})
	if page.Remaining() > 0 && len(page.Moves.Items) == 0 {
		if change, _ := r.previewDrain(); change.Unplaceable > 0 { // the preview needs a further permission
			page.Stalled = change.UnplaceableNote()
		}
	}
	return page, err
}

func (r *request) previewDrain() (change apitypes.NodeChange, err error) {
	err = r.rest(http.MethodPost, apiPath("nodes", r.path("id"), "drain")+"?dry_run=true", nil, &change)
	return change, err
}

func drainNode(r *request) (outcome, error) {
	id := r.path("id")
	change, err := r.previewDrain()
	if err != nil {
		return outcome{}, err
	}
	// An invalid number accepts none.
	unplaceable, _ := r.number("unplaceable", 0)
	inMemory, _ := r.number("in_memory", 0)
	if int64(change.Unplaceable) > unplaceable || int64(change.InMemory) > inMemory {
		return outcome{}, invalid("The drain would now leave or erase more than this page has shown. Check it again.")
	}
	if err := r.rest(http.MethodPost, apiPath("nodes", id, "drain"), nil, nil); err != nil {
		return outcome{}, err
	}
	return outcome{message: "Started to drain " + id + ".", next: link("nodes", id)}, nil
}

func undrainNode(r *request) (outcome, error) {
	id := r.path("id")
	if err := r.rest(http.MethodPatch, apiPath("nodes", id), apitypes.NodeUpdate{Lifecycle: "live"}, nil); err != nil {
		return outcome{}, err
	}
	out := outcome{message: "Ended the drain of " + id + ".", next: link("nodes", id)}
	if err := r.rest(http.MethodPost, apiPath("placement", "rebalance"), struct{}{}, nil); err != nil {
		out.message += " The rebalance did not start: " + err.Error() + "."
	}
	return out, nil
}

func previewRemoval(r *request, m member) (removal nodeRemoval) {
	defer r.limitTimeTo(detailTimeout)()
	var change apitypes.NodeChange
	err := r.rest(http.MethodDelete, apiPath("nodes", m.NodeID)+"?dry_run=true", nil, &change)
	removal.Error, removal.Warnings = messageOf(err), change.Warnings
	switch {
	case m.Placement.Routable:
		removal.Summary = "remove " + m.NodeID + " and make it exit, if it has been drained"
	case change.Total > 0:
		removal.Summary = "remove " + m.NodeID + ", and rebuild the replicas of " + plural(int64(change.Total), "partition") +
			" on the other nodes"
	default:
		removal.Summary = "remove " + m.NodeID
	}
	if !m.Placement.Routable { // otherwise the preview is that of a drain, and must not apply if the node fails meanwhile
		removal.Unplaceable = change.Unplaceable
	}
	return removal
}

// removeNode removes a broker that is drained or down.
func removeNode(r *request) (outcome, error) {
	id := r.path("id")
	accepted, _ := r.number("unplaceable", 0) // an invalid number accepts none
	err := r.rest(http.MethodDelete, fmt.Sprintf("%s?unplaceable=%d", apiPath("nodes", id), accepted), nil, nil)
	if err != nil {
		return outcome{}, err
	}
	out := outcome{message: "Removed " + id + ".", next: link("nodes")}
	// A conflict means that the process is still running. The cluster removes its controller after it has exited.
	err = r.rest(http.MethodDelete, apiPath("controllers", id), nil, nil)
	if !slices.Contains([]int{http.StatusOK, http.StatusNotFound, http.StatusConflict}, statusOf(err)) {
		out.message += " It may still be a controller: " + err.Error() + "."
	}
	return out, nil
}
