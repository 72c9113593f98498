package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
)

// ErrStandalone means that the data directory must belong to a cluster before its metadata can move to Postgres.
var ErrStandalone = errors.New("the data directory has never belonged to a cluster: " +
	"start it once with controllers and without Postgres, then run felix postgres import")

// CatalogVersion returns the version of the metadata in dir's catalog, or 0 if the catalog is missing or corrupt.
func CatalogVersion(dir string) (uint64, error) {
	s := &State{dir: dir}
	if err := s.checkCatalog(); err != nil || s.catalog.Image == nil {
		return 0, err
	}
	return s.catalog.Image.Version(), nil
}

// ImportToPostgres writes the newest metadata in the directory to db. Like RecoverQuorum, it skips the leader epochs
// and producer IDs that may have been issued since. It then quarantines the Raft log, so that controllers that start
// without the URL cannot continue as a second copy of the cluster.
func (s *State) ImportToPostgres(ctx context.Context, db pgstore.Database, now time.Time) error {
	if !s.member {
		return ErrStandalone
	}
	if s.verdictOf(raftName) == log.WouldRefuse {
		return s.refusal()
	}
	if err := s.CheckRecoverable(); err != nil {
		return err
	}
	err := db.Import(ctx, startLineage(new(usage).advance(s.Image)), s.Image.Version())
	if err != nil && !errors.Is(err, pgstore.ErrSuperseded) {
		return err
	}
	return cmp.Or(newQuarantine(s.dir, now).move(raftName), err)
}

// ExportFromPostgres retires db, and makes this node the only member of a Raft group with its metadata.
func (s *State) ExportFromPostgres(ctx context.Context, db pgstore.Database, now time.Time) error {
	switch {
	case s.Image == nil || s.owner == "":
		return errors.New("this node has no metadata or no identity: use a controller that has run with the database")
	case s.Image != s.catalog.Image || s.verdictOf(raftName) == log.WouldRefuse:
		return fmt.Errorf("%s already holds a metadata log that is in use", s.path(raftName))
	}
	img, err := db.Export(ctx, s.owner, s.Image)
	if err != nil {
		return err
	}
	if err := s.installRaft(startLineage(img), s.owner, newQuarantine(s.dir, now)); err != nil {
		return fmt.Errorf("%w; run the export again on this node", err)
	}
	s.Image = img
	return nil
}

// startLineage gives img a version above any that its previous store can have reached.
func startLineage(img *metadata.Image) *metadata.Image {
	return metadata.NewBuilder(img).Build(raftstore.NextLineage(img.Version()))
}
