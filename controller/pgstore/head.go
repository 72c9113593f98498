package pgstore

import (
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
)

// head is the row that describes the end of the log and its leader, together with the members.
type head struct {
	clusterID string
	// An import turned metadata of version importedFrom into a snapshot at position importedAt.
	importedFrom, importedAt uint64
	end                      cursor
	term                     uint64
	leader                   ids.NodeID // empty after a resignation
	leaderAddr               string
	beat                     uint64 // incremented by every write of a leader
	halted                   string // if not empty, the reason why no controller may use the database
	members                  []member
}

type member struct {
	controller.Member
	Running bool // it polled the database recently
}

const selectHead = `SELECT cluster_id, imported_from, imported_at, position, hash, term, leader, leader_addr, beat,
	halted, (
		SELECT json_agg(json_build_object(
			'ID', id, 'Addr', addr, 'Voter', true, 'Running', seen > clock_timestamp() - interval '3 s') ORDER BY id)
		FROM felix_members)
	FROM felix_head`

func scanHead(row pgx.Row) (*head, error) {
	var h head
	err := row.Scan(&h.clusterID, &h.importedFrom, &h.importedAt, &h.end.position, &h.end.hash, &h.term, &h.leader,
		&h.leaderAddr, &h.beat, &h.halted, &h.members)
	if errors.Is(err, pgx.ErrNoRows) || sqlState(err) == undefinedTable {
		return nil, errMissing
	} else if err != nil {
		return nil, err
	}
	return &h, nil
}

// checkCluster returns an error unless h, which may be nil, belongs to the cluster.
func (h *head) checkCluster(id string) error {
	switch {
	case h == nil:
		return errMissing
	case h.clusterID != id:
		return unusable("it belongs to cluster %s, but this node belongs to cluster %s", h.clusterID, id)
	}
	return nil
}

// running returns the running members other than except.
func (h *head) running(except ids.NodeID) (list []controller.Member) {
	for _, m := range h.members {
		if m.Running && m.ID != except {
			list = append(list, m.Member)
		}
	}
	return list
}
