package recovery

import (
	"os"
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/datadir"
)

// mayLackProductionMark reports whether the directory is unmarked although it is not known to hold development data.
// Callers that rebuild lost state must then mark it first, because the mark may have been lost with that state.
//
// A node retires the development key and deletes its file when it starts outside development mode, so the key
// identifies development data. The metadata takes precedence, because the catalog stays with the logs.
func (s *State) mayLackProductionMark() bool {
	if datadir.IsProduction(s.dir) {
		return false
	}
	if s.Image == nil {
		_, err := os.Stat(s.path(devKeyName))
		return err != nil
	}
	isDevelopment := func(k metadata.SigningKey) bool { return strings.HasPrefix(k.ID, auth.DevelopmentKeyPrefix) }
	for _, t := range s.Image.Tenants() {
		if slices.ContainsFunc(t.Keys, isDevelopment) {
			return false
		}
	}
	return true
}

// keepProtected marks the directory as production data, unless it is known to hold development data.
func (s *State) keepProtected() error {
	if !s.mayLackProductionMark() {
		return nil
	}
	return datadir.MarkProduction(s.dir)
}

// keepProtectedAtStartup calls keepProtected if startup is about to replace the metadata log or the journal. It skips
// a node without topics or caches, which may have crashed before it could store its development key.
func (s *State) keepProtectedAtStartup() error {
	if s.Image == nil || !s.reported(raftName) && !s.reported(journalName) {
		return nil
	}
	for t := range s.Image.EachTopic {
		if !t.Internal || s.Image.CacheByID(t.ID) != nil {
			return s.keepProtected()
		}
	}
	return nil
}
