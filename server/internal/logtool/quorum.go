package logtool

import (
	"errors"
	"fmt"

	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/recovery"
)

// RecoverQuorum runs "felix log recover-quorum".
func (r *Repair) RecoverQuorum() (err error) {
	lock, err := datadir.AcquireExisting(r.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Release()) }()
	state, err := recovery.Check(r.DataDir)
	if err == nil {
		err = state.CheckRecoverable()
	}
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(r.Out, "This node has version %d of the metadata of cluster %s (topics: %d).\n\nPlan:\n"+
		"- Make this node the only controller. All other nodes must be stopped.\n"+
		"  Lost: metadata changes after that version, and possibly records that were written after them.\n\n",
		state.Image.Version(), state.Image.ClusterID(), state.Image.TopicCount())
	if err != nil {
		return err
	}
	if !r.Yes && !r.confirm() {
		return ErrNotConfirmed
	}
	if err := state.RecoverQuorum(r.Now); err != nil {
		return err
	}
	_, err = fmt.Fprintln(r.Out, "Recovery complete. Move raft/ aside on every other controller, then start all nodes.\n"+
		"Do the same in any older data directory before you put it back.")
	return err
}
