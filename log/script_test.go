package log

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log/recordbatch"
)

var leadingZeros = regexp.MustCompile(`^0+(\d)`)

// TestScripts runs the scripts in testdata/scripts, each against a new log on an in-memory disk.
func TestScripts(t *testing.T) {
	testutil.RunScripts(t, "testdata/scripts", func(t *testing.T) func(testutil.Step) {
		s := &scriptRunner{t: t, mem: vfstest.NewMem(), mode: SyncPeriodic, now: time.UnixMilli(1_000_000)}
		s.config = Config{SegmentBytes: 1000, RetentionBytes: -1, RetentionAge: -1, Delete: true, IndexIntervalBytes: 200}
		s.disk = vfstest.NewFault(s.mem)
		return func(step testutil.Step) {
			s.out = step
			s.step(step.Command, step.Args)
		}
	})
}

// scriptRunner executes test script commands against a log.
type scriptRunner struct {
	t      *testing.T
	mem    *vfstest.Mem
	disk   *vfstest.Fault
	mode   SyncMode
	config Config
	now    time.Time
	e      *env
	l      *Log
	out    testutil.Step
}

// printError writes a non-nil error's kind and details to the script output, and reports whether it did.
func (s *scriptRunner) printError(err error) bool {
	if err == nil {
		return false
	}
	var d *CorruptionError
	var r *errcode.RangeError
	switch {
	case errors.As(err, &d):
		s.out.Printf("error %v: %s at byte %d: %s", errcode.Of(err), path.Base(d.File), d.Position, d.Reason)
	case errors.As(err, &r):
		s.out.Printf("error %v: %d is not in [%d, %d]", errcode.Of(err), r.Requested, r.Start, r.End)
	default:
		s.out.Printf("error %v", errcode.Of(err))
	}
	return true
}

func intArg(args map[string]string, name string, fallback int64) int64 {
	n, err := strconv.ParseInt(args[name], 10, 64)
	if err != nil {
		return fallback
	}
	return n
}

func durationArg(args map[string]string, name string) time.Duration {
	d, err := time.ParseDuration(args[name])
	if err != nil {
		return -1
	}
	return d
}

func (s *scriptRunner) step(verb string, args map[string]string) {
	switch verb {
	case "config": // segment= retention-bytes= retention-age= compact= mode= repair=
		s.configure(args)
	case "open":
		s.open()
	case "append": // n= records= size= epoch= ts= pid= pepoch= seq= key=
		s.append(args)
	case "sync":
		end, err := s.l.SyncNow()
		if !s.printError(err) {
			s.out.Printf("durable %d", end)
		}
	case "background": // run one background sync
		s.l.syncInBackground()
		s.printState()
	case "write-marks":
		s.printError(s.e.journal.WriteMarks())
	case "maintain": // floor=
		s.l.SetFloor(ids.Offset(intArg(args, "floor", int64(s.l.Bounds().End))))
		res, err := s.l.Maintain(s.t.Context())
		if !s.printError(err) {
			s.out.Printf("deleted %d, rolled %v, compacted %d, producers expired %d",
				res.DeletedSegments, res.Rolled, res.Compacted, res.ExpiredProducers)
		}
		s.printState()
	case "advance": // to=
		s.printError(s.l.AdvanceStart(ids.Offset(intArg(args, "to", 0))))
		s.printState()
	case "truncate": // to=
		s.printError(s.l.TruncateTo(ids.Offset(intArg(args, "to", 0))))
		s.printState()
	case "read": // from= limit= bytes= whole
		s.read(args)
	case "time": // ts= limit=
		got, ok, err := s.l.OffsetForTime(intArg(args, "ts", 0), ids.Offset(intArg(args, "limit", 1<<40)))
		if !s.printError(err) {
			s.out.Printf("found %v: offset %d, timestamp %d, epoch %d", ok, got.Offset, got.Timestamp, got.Epoch)
		}
	case "max-timestamp":
		got, ok, err := s.l.MaxTimestamp(ids.Offset(intArg(args, "limit", 1<<40)))
		if !s.printError(err) {
			s.out.Printf("found %v: offset %d, timestamp %d, epoch %d", ok, got.Offset, got.Timestamp, got.Epoch)
		}
	case "epoch-end": // of=
		e, off := s.l.EndOfEpoch(ids.LeaderEpoch(intArg(args, "of", 0)))
		s.out.Printf("epoch %d ends at %d", e, off)
	case "producers":
		s.l.Producers(func(p ProducerState) bool {
			s.out.Printf("producer %d: epoch %d, last sequence %d, timestamp %d",
				p.ID, p.Epoch, p.LastSequence, p.LastTimestamp)
			return true
		})
	default:
		s.environmentStep(verb, args)
	}
}

// environmentStep executes the script commands that act on the clock, process or disk.
func (s *scriptRunner) environmentStep(verb string, args map[string]string) {
	switch verb {
	case "advance-clock": // by=
		s.now = s.now.Add(durationArg(args, "by"))
		if s.e != nil {
			s.e.now = s.now
		}
	case "close": // clean
		_, clean := args["clean"]
		s.printError(s.l.Close(clean))
		s.printError(s.e.journal.Close())
	case "kill": // process kill
		s.mem = s.mem.ProcessKillImage()
		s.disk = vfstest.NewFault(s.mem)
	case "crash": // power loss that drops unsynced data
		s.mem = worstCaseCrash(s.mem)
		s.disk = vfstest.NewFault(s.mem)
	case "files":
		entries, err := s.mem.ReadDir(testDir)
		if err != nil {
			s.out.Printf("none")
		}
		for _, f := range entries {
			info, err := s.mem.Stat(testDir + "/" + f.Name)
			if err != nil {
				s.t.Fatal(err)
			}
			s.out.Printf("%s %d", leadingZeros.ReplaceAllString(f.Name, "$1"), info.Size)
		}
	case "flip", "cut", "zero": // file= at=
		name := testDir + "/" + strings.Repeat("0",
			nameDigits-len(strings.SplitN(args["file"], ".", 2)[0])) + args["file"]
		if isCheckpointFile(args["file"]) {
			name = testDir + "/" + args["file"]
		}
		b := readFile(s.t, s.mem, name)
		at := intArg(args, "at", 0)
		if at < 0 {
			at += int64(len(b))
		}
		switch verb {
		case "flip":
			b[at] ^= 1
		case "cut":
			b = b[:at]
		default:
			clear(b[at:])
		}
		overwriteFile(s.t, s.mem, name, b)
	case "delete-journal":
		loseJournal(s.t, s.mem)
	case "inspect": // all
		_, all := args["all"]
		r := inspect(s.t, s.mem, InspectOptions{VerifyAll: all}).Shards[0]
		s.out.Printf("%v, [%d, %d)", r.Verdict, r.Start, r.End)
		for _, f := range r.Findings {
			s.out.Printf("%s at byte %d, %d bytes: %s", path.Base(f.File), f.Position, f.Bytes, f.Reason)
		}
	case "fail": // call= err= [once]
		_, once := args["once"]
		rule := vfstest.Rule{Err: map[string]error{"full": syscall.ENOSPC, "io": syscall.EIO}[args["err"]], ShortWrite: true}
		rule.Match = func(op vfstest.Op) bool {
			return op.Kind.String() == args["call"] && (args["file"] == "" || path.Ext(op.Path) == "."+args["file"])
		}
		if once {
			rule.Nth = 1
		}
		s.disk.Add(rule)
	case "clear-faults":
		s.disk.Clear()
	default:
		s.t.Fatalf("unknown step %q", verb)
	}
}

// worstCaseCrash simulates several power losses and returns the disk that kept the least data.
func worstCaseCrash(m *vfstest.Mem) *vfstest.Mem {
	var worst *vfstest.Mem
	least := int64(1 << 62)
	for seed := range uint64(40) {
		image := m.CrashImage(rand.New(rand.NewPCG(7, seed)))
		size := int64(0)
		entries, err := image.ReadDir(testDir)
		if err != nil {
			return image
		}
		for _, e := range entries {
			if info, err := image.Stat(testDir + "/" + e.Name); err == nil {
				size += info.Size + 1
			}
		}
		if size < least {
			worst, least = image, size
		}
	}
	return worst
}

func (s *scriptRunner) configure(args map[string]string) {
	s.config.SegmentBytes = intArg(args, "segment", s.config.SegmentBytes)
	s.config.RetentionBytes = intArg(args, "retention-bytes", s.config.RetentionBytes)
	if d := durationArg(args, "retention-age"); d >= 0 {
		s.config.RetentionAge = d
	}
	if d := durationArg(args, "segment-age"); d >= 0 {
		s.config.SegmentAge = d
	}
	if v, ok := args["compact"]; ok {
		s.config.Compact, s.config.Delete = v == "true", v != "true"
		s.config.DeleteRetention = time.Hour
	}
	if v, ok := args["mode"]; ok {
		m, err := ParseSyncMode(v)
		if err != nil {
			s.t.Fatal(err)
		}
		s.mode = m
	}
	if s.l != nil {
		s.l.SetConfig(s.config)
	}
}

func (s *scriptRunner) open() {
	e, err := tryEnv(s.t, s.disk, withMode(s.mode), func(e *env) { e.config, e.now = s.config, s.now })
	if err != nil {
		s.printError(err)
		return
	}
	l, err := e.tryOpen()
	if s.printError(err) {
		return
	}
	s.e, s.l = e, l
	s.printState()
}

func (s *scriptRunner) printState() {
	b := s.l.Bounds()
	s.out.Printf("[%d, %d), durable %d, epoch %d, %d segments",
		b.Start, b.End, b.DurableEnd, b.Epoch, len(s.l.view.Load().segments))
}

func (s *scriptRunner) append(args map[string]string) {
	for i := range intArg(args, "n", 1) {
		sp := batchSpec{
			records: int(intArg(args, "records", 1)), size: int(intArg(args, "size", 100)),
			epoch:     ids.LeaderEpoch(intArg(args, "epoch", 0)),
			timestamp: intArg(args, "ts", 1000), key: args["key"], value: args["value"],
		}
		if id := intArg(args, "pid", -1); id >= 0 {
			sp.producer = &recordbatch.Producer{
				ID: id, Epoch: int16(intArg(args, "pepoch", 0)),
				BaseSequence: int32(intArg(args, "seq", 0)) + int32(i)*int32(sp.records),
			}
		}
		in := sp.input(s.t)
		_, in.RequireFirstSequence = args["require-first"]
		r, err := s.l.Append(in)
		if s.printError(err) {
			return
		}
		if r.Duplicate {
			s.out.Printf("duplicate of [%d, %d), timestamp %d", r.Base, r.Next, r.MaxTimestamp)
		}
	}
	s.printState()
}

func (s *scriptRunner) read(args map[string]string) {
	_, whole := args["whole"]
	end := s.l.Bounds().End
	chunks, n, err := s.l.Read(ids.Offset(intArg(args, "from", 0)), ids.Offset(intArg(args, "limit", int64(end))),
		int(intArg(args, "bytes", 1<<20)), whole, nil)
	if s.printError(err) {
		return
	}
	var batches []string
	for _, c := range chunks {
		for rest := c.Data; len(rest) > 0; {
			h, _, tail, err := recordbatch.Next(rest)
			if err != nil {
				s.t.Fatal(err)
			}
			batches = append(batches, fmt.Sprintf("%d-%d", h.BaseOffset, h.LastOffset()))
			rest = tail
		}
		c.Ref.Release()
	}
	s.out.Printf("%d bytes: %s", n, strings.Join(batches, " "))
}
