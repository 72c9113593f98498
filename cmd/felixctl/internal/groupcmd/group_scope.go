package groupcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/internal/units"
)

// resolveScope is like parseScope, but first resolves each topic name.
func (a *app) resolveScope(ctx context.Context, list []string) (kafka.Scope, error) {
	list = slices.Clone(list)
	for i, text := range list {
		if name, _, _ := strings.Cut(text, ":"); name != "" {
			topic, err := kafkaconn.ResolveTopic(ctx, a.App, name)
			if err != nil {
				return nil, err
			}
			list[i] = topic + text[len(name):]
		}
	}
	return parseScope(list)
}

// parseScope parses --topic values of the form NAME or NAME:0,1,2. A bare NAME overrides partition lists for that
// topic.
func parseScope(list []string) (kafka.Scope, error) {
	out := kafka.Scope{}
	for _, text := range list {
		topic, numbers, some := strings.Cut(text, ":")
		if topic == "" {
			return nil, cli.UsageErrorf("invalid --topic %q: expected NAME or NAME:0,1,2", text)
		}
		before, named := out[topic]
		if !some {
			out[topic] = nil
			continue
		}
		partitions := before
		for number := range strings.SplitSeq(numbers, ",") {
			p, err := strconv.ParseUint(strings.TrimSpace(number), 10, 31)
			if err != nil {
				return nil, cli.UsageErrorf("invalid --topic %q: expected NAME or NAME:0,1,2", text)
			}
			if !slices.Contains(partitions, int32(p)) {
				partitions = append(partitions, int32(p))
			}
		}
		if !named || before != nil {
			out[topic] = partitions
		}
	}
	return out, nil
}

// maxOffsetFileBytes limits the size of --from-file. It is enough for about 200,000 partitions.
const maxOffsetFileBytes = 64 << 20

// readOffsetFile loads the offsets for --from-file. The path "-" means standard input.
func (a *app) readOffsetFile(path, group string) (map[kafka.Partition]kafka.CommittedOffset, error) {
	var text []byte
	var err error
	if path == "-" {
		text, err = io.ReadAll(io.LimitReader(a.Proc.In, maxOffsetFileBytes+1))
	} else {
		text, err = readFile(path)
	}
	if err == nil && len(text) > maxOffsetFileBytes {
		err = fmt.Errorf("file exceeds %s", units.FormatBytes(maxOffsetFileBytes))
	}
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, cli.UsageErrorf("--from-file %s: %w", path, err)
	}
	from, offsets, err := parseOffsetFile(text, group)
	if err != nil {
		return nil, cli.UsageErrorf("--from-file %s: %w", path, err)
	}
	if from != group {
		a.Infof("using %s, which holds the offsets of group %s", path, from)
	}
	return offsets, nil
}

// readFile reads at most maxOffsetFileBytes+1 bytes, so that the caller can detect an oversized file.
func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	return io.ReadAll(io.LimitReader(f, maxOffsetFileBytes+1))
}

var errBadOffsetFile = errors.New("expected the output of `felixctl group describe GROUP -o json`")

// parseOffsetFile parses the output of "group describe -o json", either the array or one element. It returns the name
// and committed offsets of group, or of the only group in the file. Partitions without a committed offset are skipped.
func parseOffsetFile(
	text []byte, group string,
) (from string, offsets map[kafka.Partition]kafka.CommittedOffset, err error) {
	var infos []GroupInfo
	if text = bytes.TrimSpace(text); bytes.HasPrefix(text, []byte("{")) {
		infos = make([]GroupInfo, 1)
		err = json.Unmarshal(text, &infos[0])
	} else {
		err = json.Unmarshal(text, &infos)
	}
	if err != nil {
		return "", nil, fmt.Errorf("%w (%w)", errBadOffsetFile, err)
	}
	i := slices.IndexFunc(infos, func(info GroupInfo) bool { return info.Group == group })
	switch {
	case i < 0 && len(infos) == 1:
		i = 0
	case i < 0:
		return "", nil, fmt.Errorf("the file describes %d groups, but not group %q", len(infos), group)
	}
	offsets = map[kafka.Partition]kafka.CommittedOffset{}
	for _, o := range infos[i].Offsets {
		key := kafka.Partition{Topic: o.Topic, Index: o.Partition}
		if _, twice := offsets[key]; twice || o.Topic == "" || o.Partition < 0 {
			return "", nil, fmt.Errorf("%w: invalid or duplicate entry for topic %q partition %d", errBadOffsetFile,
				o.Topic, o.Partition)
		}
		if o.Committed >= 0 {
			offsets[key] = kafka.CommittedOffset{Offset: o.Committed, Metadata: o.Metadata}
		}
	}
	if len(offsets) == 0 {
		return "", nil, errors.New("the file contains no committed offsets")
	}
	return infos[i].Group, offsets, nil
}
