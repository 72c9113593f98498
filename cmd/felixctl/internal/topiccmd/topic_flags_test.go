package topiccmd

import (
	"strconv"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/testutil"
)

func TestRetentionFlagsAcceptTheSharedSpellings(t *testing.T) {
	parse := func(f configFlags, config string) (int64, error) {
		if err := f.parse(cli.Consistencies); err != nil {
			return 0, err
		}
		return strconv.ParseInt(*f.changes[config], 10, 64)
	}
	testutil.SizeSpellings.Check(t, func(text string) (int64, error) {
		return parse(configFlags{maxSize: text}, kafkaconn.ConfigMaxSize)
	})
	testutil.SizeSpellings.Check(t, func(text string) (int64, error) {
		return parse(configFlags{set: topicConfigs{kafkaconn.ConfigMaxSize + "=" + text}}, kafkaconn.ConfigMaxSize)
	})
	testutil.SecondsSpellings.Check(t, func(text string) (int64, error) {
		ms, err := parse(configFlags{maxAge: text}, kafkaconn.ConfigMaxAge)
		if ms == -1 {
			return -1, err
		}
		return ms / 1000, err
	})
}
