package recordio

import (
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/logpos"
)

const deliverAtHeader = "felix-deliver-at"

// deliveryFlags holds the flags that delay a job.
type deliveryFlags struct {
	delay  time.Duration
	atText string
	at     time.Time
}

func (f *deliveryFlags) register(fl *pflag.FlagSet) {
	cli.DurationVar(fl, &f.delay, "delay", 0, "time until queues may deliver each record, counted from when it is read")
	fl.StringVar(&f.atText, "deliver-at", "",
		"earliest `time` at which queues may deliver the records (RFC 3339; UTC by default)")
}

func (f *deliveryFlags) parse(fl *pflag.FlagSet) (err error) {
	switch {
	case f.delay < 0:
		return cli.UsageErrorf("--delay must not be negative")
	case !fl.Changed("deliver-at"):
		return nil
	case fl.Changed("delay"):
		return cli.UsageErrorf("--delay and --deliver-at cannot be combined")
	}
	if f.at, err = logpos.ParseDateTime(f.atText); err != nil {
		return cli.UsageErrorf("invalid --deliver-at %q: use a form like 2030-01-31T09:00:00Z", f.atText)
	}
	return nil
}

// apply returns the headers for a record that has just been read. It does not modify headers.
func (f *deliveryFlags) apply(headers []kgo.RecordHeader) []kgo.RecordHeader {
	at := f.at
	if f.delay > 0 {
		at = time.Now().Add(f.delay)
	}
	if at.IsZero() {
		return headers
	}
	ms := max(at.Add(time.Millisecond-1).UnixMilli(), 0) // round up, so that no job is early
	headers = slices.DeleteFunc(slices.Clone(headers), func(h kgo.RecordHeader) bool { return h.Key == deliverAtHeader })
	return append(headers, kgo.RecordHeader{Key: deliverAtHeader, Value: strconv.AppendInt(nil, ms, 10)})
}
