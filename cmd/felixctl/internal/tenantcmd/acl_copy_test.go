package tenantcmd

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/kafka"
)

func TestACLCopyWarnsIfItCannotListUsersOrTopics(t *testing.T) {
	kc, err := kgo.NewClient()
	if err != nil {
		t.Fatal(err)
	}
	defer kc.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var c aclCopy
	c.readNames(ctx, kafka.New(kc), &kafka.Access{})
	if got := strings.Join(c.warnings, "\n"); !strings.Contains(got, "its users") || !strings.Contains(got, "its topics") {
		t.Errorf("got %q", got)
	}
}
