package console

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
)

func moveActions() map[string]action {
	placement := func(name, done string) action {
		return action{
			command: func(*request) command { return felixctl("placement", name) },
			run: func(r *request) (outcome, error) {
				return outcome{message: done}, r.rest(http.MethodPost, apiPath("placement", name), struct{}{}, nil)
			},
		}
	}
	return map[string]action{
		"pause":     placement("pause", "Paused automatic placement. Moves in progress continue."),
		"resume":    placement("resume", "Resumed automatic placement."),
		"rebalance": placement("rebalance", "Started a rebalance."),
		"move": {
			command: func(r *request) command {
				return r.moveCommand("move").arg(cmp.Or(r.value("destination"), "NODE")).flag("from", r.value("source"))
			},
			run: startMove,
		},
		"cancel": {command: func(r *request) command { return r.moveCommand("cancel") }, run: cancelMove},
	}
}

// movedShard returns the tenant, namespace, name and number of the shard in the form.
func (r *request) movedShard() []string {
	namespace, name := r.namespace(), r.value("name")
	if r.value("kind") != "cache" {
		namespace, name = parseTypedName(r, name)
	}
	return []string{cmp.Or(r.value("tenant"), r.tenant()), namespace, name, cmp.Or(r.value("shard"), "0")}
}

func (r *request) moveCommand(name string) command {
	c, args := felixctl("placement", name), r.movedShard()
	if r.value("kind") != "cache" {
		args = []string{args[0], ids.StreamName(args[1], cmp.Or(args[2], "NAME")), args[3]}
	}
	for _, arg := range args {
		c = c.arg(arg)
	}
	return c.on("cache", r.value("kind") == "cache")
}

type movesPage struct {
	apitypes.Moves
	Brokers   []string // those that can receive a shard
	MayManage bool
}

func loadMoves(r *request) (any, error) {
	page := movesPage{MayManage: r.grants().AllowedCluster(auth.NodeManage)}
	if err := r.get(apiPath("shard-moves"), &page.Moves); err != nil {
		return nil, err
	}
	nodes, err := getAll[apitypes.PlacedNode](r, apiPath("nodes"))
	for _, n := range nodes {
		if n.Placement.Eligible {
			page.Brokers = append(page.Brokers, n.Node.NodeID)
		}
	}
	return page, err
}

func startMove(r *request) (outcome, error) {
	number, err := r.number("shard", 0)
	if err != nil {
		return outcome{}, err
	}
	shard := r.movedShard()
	in := apitypes.MoveRequest{
		TenantID: shard[0], Namespace: shard[1], Stream: shard[2], Shard: &number,
		Kind: new(cmp.Or(r.value("kind"), "stream")), Destination: r.value("destination"), Source: r.value("source"),
	}
	message := fmt.Sprintf("Started to move partition %d of %s to %s.", number, r.value("name"), in.Destination)
	return outcome{message: message}, r.rest(http.MethodPost, apiPath("shard-moves"), in, nil)
}

func cancelMove(r *request) (outcome, error) {
	path := joinPath(apiPath("shard-moves"), r.movedShard()) + "?kind=" +
		url.QueryEscape(cmp.Or(r.value("kind"), "stream"))
	return outcome{message: "Cancelled the move.", next: link("moves")}, r.rest(http.MethodDelete, path, nil, nil)
}
