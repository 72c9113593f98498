package api

import (
	"context"
	"net/http"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// needsSync reports whether a request must see the changes that were made through other nodes. Public keys and
// the state of the cluster are exempt, so that they stay readable while the controllers have no leader.
func (rt *route) needsSync() bool {
	movesShards := rt.method != http.MethodGet &&
		(strings.HasPrefix(rt.path, "/v1/shard-moves") || strings.HasPrefix(rt.path, "/v1/nodes"))
	return rt.auth != authNone && (strings.Contains(rt.path, "/tenants") || movesShards)
}

func (c *call) sync() error {
	if !c.route.needsSync() {
		return nil
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.server.opts.WriteTimeout)
	defer cancel()
	return c.server.opts.Controller.Sync(ctx)
}

func listControllers(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	ctl := c.server.opts.Controller
	l, _ := ctl.Leadership()
	list := apitypes.Controllers{Items: []apitypes.Controller{}}
	for _, m := range ctl.Members(c.ctx) {
		list.Items = append(list.Items, apitypes.Controller{
			NodeID: string(m.ID), PeerAddr: m.Addr, Voter: m.Voter, Leader: m.ID == l.Leader,
		})
	}
	return ok(list), nil
}

func removeController(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	ctx, cancel := context.WithTimeout(c.ctx, c.server.opts.WriteTimeout)
	defer cancel()
	if err := c.server.opts.Controller.RemoveMember(ctx, ids.NodeID(c.params["node"])); err != nil {
		return response{}, err
	}
	if _, isBroker := c.image.NodeByID(c.nodeInPath()); isBroker {
		return noContent(), nil // a broker keeps its certificate until it is removed as a broker
	}
	return c.execute(metadata.RevokeNode{ID: c.nodeInPath(), AtMs: c.server.opts.LatestNow().UnixMilli()})
}
