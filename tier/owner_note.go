package tier

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"os"
	"regexp"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	noteSuffix   = ".owner"
	maxNoteBytes = 1 << 10
	// noteTimeout is below claimInterval, so that the note never delays a claim.
	noteTimeout = 2 * time.Second
	// noteInterval is the time between two writes of the note, which may name a broker that has since been removed.
	noteInterval = time.Hour
	// noteRetryInterval is the time after a failed write, and between two reads by a copy.
	noteRetryInterval = 30 * time.Second
)

// notePattern keeps control characters and sentences out of messages. Anyone who can write to the store sets the note.
var notePattern = regexp.MustCompile(`^[\w.:%\[\]-]{1,300}$`)

// ownerNote tells an operator where the owner of the store runs. No decision depends on it. See FORMAT.md.
type ownerNote struct {
	Version int    `json:"version"`
	Host    string `json:"host"`
	Address string `json:"address"`
}

func (n ownerNote) encode() []byte {
	data, _ := json.Marshal(n) // cannot fail for these fields
	return data
}

// parseNote returns the zero value unless b is a note that is safe to display.
func parseNote(b []byte) (n ownerNote) {
	known := json.Unmarshal(b, &n) == nil && n.Version == formatVersion
	if !known || !notePattern.MatchString(n.Host) || !notePattern.MatchString(n.Address) {
		return ownerNote{}
	}
	return n
}

// annotate adds the owner's location to err, if it is known.
func (n ownerNote) annotate(err error) error {
	if n == (ownerNote{}) {
		return err
	}
	return errcode.Newf(errcode.Of(err), "%w; according to the bucket, the owner last ran on host %s with address %s",
		err, n.Host, n.Address)
}

// noteSchedule decides when the note is written. It is due at once for another store or after a takeover.
type noteSchedule struct {
	tags ownerTags
	next time.Time
}

// writeNote names this node as the owner, if that is due. The caller holds o.rounds, and has just written a claim.
func (o *owner) writeNote(ctx context.Context, storeID string) {
	img := o.s.opts.Metadata.Image()
	tags := tagsOf(img.Tiering())
	if tags == o.note.tags && time.Now().Before(o.note.next) {
		return
	}
	node, _ := img.Node(o.s.opts.Self)
	host, _ := os.Hostname()
	address := cmp.Or(node.NativeAddr, node.PeerAddr)
	if node.KafkaPort > 0 {
		address = net.JoinHostPort(node.KafkaHost, strconv.Itoa(int(node.KafkaPort)))
	}
	note := ownerNote{Version: formatVersion, Host: cmp.Or(host, "unknown"), Address: cmp.Or(address, "unknown")}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	pause := noteInterval
	if err := o.s.opts.Store.Put(ctx, o.s.layout().storeDir()+storeID+noteSuffix, note.encode()); err != nil {
		o.s.opts.Logger.Debug("cannot write the owner's address to the object store", zap.Error(err))
		pause = noteRetryInterval
	}
	o.note = noteSchedule{tags: tags, next: time.Now().Add(pause)}
}

// readNote returns the zero value if there is no usable note.
func (o *owner) readNote(ctx context.Context) ownerNote {
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	name := o.s.layout().storeDir() + o.s.opts.Metadata.Image().Tiering().StoreID + noteSuffix
	size, err := o.s.opts.Store.Size(ctx, name)
	if err != nil || size <= 0 || size > maxNoteBytes {
		return ownerNote{}
	}
	data := make([]byte, size)
	if o.s.opts.Store.ReadAt(ctx, name, data, 0) != nil {
		return ownerNote{}
	}
	return parseNote(data)
}
