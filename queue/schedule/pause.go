package schedule

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// A schedule is paused while its author may not write. That is derived from the metadata before each tick and is never
// stored, so a node with stale metadata pauses a schedule only until it has caught up. A mirror's copy has no author to
// check, and stores the pause instead.

// pause is a set of stored reasons why a schedule must not tick. See FORMAT.md.
type pause int64

const (
	// pausedForAuthor means that the author may not write on a mirror's source. Setting the schedule clears it.
	pausedForAuthor pause = 1 << iota
	// pausedManually is set by Pause, and cleared only by Resume.
	pausedManually
	firstUnknownPause
)

func (p pause) isManual() bool { return p&pausedManually != 0 }

var errPausedOnSource = errcode.New(errcode.UnauthorizedTopic, "paused, because its author had lost access on the "+
	"cluster that it was copied from: once the topic is writable, set the schedule again to take it over")

// err returns the reason that needs attention, which a manual pause does not.
func (p pause) err() error {
	if p&pausedForAuthor == 0 {
		return nil
	}
	return errPausedOnSource
}

// checkAuthor must be called without the runtime's lock, because it may compile the author's permissions.
func (s *Service) checkAuthor(t *metadata.Topic, access string) error {
	if access == "" || s.opts.CheckAuthor == nil {
		return nil
	}
	return s.opts.CheckAuthor(s.opts.Image(), t, access)
}

// denials holds the reason for each Author.Access that may not write.
type denials map[string]error

// checkAuthors calls checkAuthor for each access.
func (s *Service) checkAuthors(t *metadata.Topic, accesses []string) denials {
	denied := denials{}
	for _, access := range accesses {
		if err := s.checkAuthor(t, access); err != nil {
			denied[access] = err
		}
	}
	return denied
}

// pauseOf returns the reasons that a copy of def must store.
func (d denials) pauseOf(def *stored) pause {
	if d[def.author.Access] != nil {
		return def.pause | pausedForAuthor
	}
	return def.pause
}
