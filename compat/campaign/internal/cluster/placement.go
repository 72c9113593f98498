package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// assignments returns n's view of all shards of streams, caches and coordinators.
func (d *deployment) assignments(ctx context.Context, n *node) ([]apitypes.Assignment, error) {
	var page struct{ Items []apitypes.Assignment }
	err := d.getJSON(ctx, n, "/v1/shard-assignments?limit=1000&internal=true", &page)
	return page.Items, err
}

// checkSettled returns an error while a shard is moving or is about to.
func (d *deployment) checkSettled(ctx context.Context) error {
	var moves apitypes.Moves
	err := d.getJSON(ctx, d.nodes[0], "/v1/shard-moves", &moves)
	if len(moves.Items) > 0 || !moves.Paused && (moves.Waiting > 0 || moves.Rebalance != "") {
		return fmt.Errorf("moves in progress: %+v", moves)
	}
	return err
}

func (d *deployment) controllerLeader(ctx context.Context) (*node, error) {
	var list apitypes.Controllers
	err := d.getJSON(ctx, d.nodes[0], "/v1/controllers", &list)
	for _, c := range list.Items {
		if c.Leader {
			return d.node(c.NodeID), nil
		}
	}
	return nil, errors.Join(err, errors.New("the controllers have no leader"))
}

func (d *deployment) startMove(ctx context.Context, via *node, s apitypes.ShardName, destination *node) error {
	payload, err := json.Marshal(apitypes.MoveRequest{
		TenantID: s.TenantID, Namespace: s.Namespace, Stream: s.Stream, Shard: new(int64(s.Shard)), Kind: &s.Kind,
		Destination: destination.name,
	})
	if err == nil {
		_, err = d.request(ctx, http.MethodPost, via.ip+apiPort, "/v1/shard-moves", payload)
	}
	if err != nil && strings.Contains(err.Error(), "already_") {
		return nil // an earlier attempt succeeded
	}
	return err
}
