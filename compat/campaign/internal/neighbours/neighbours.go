package neighbours

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const test = "TestNoisyNeighbourHurtsOnlyItself"

var resultLine = regexp.MustCompile(`--- (PASS|FAIL): ` + test + `/(\S+)`)

// Run tests the resources whose names match o.Only, on as many nodes as PEER_NODES specifies.
func Run(ctx context.Context, o campaign.Options) (result campaign.Result, err error) {
	cmd := exec.CommandContext(ctx, "go", "test", "-vet=off", "-count=1", "-v", "-timeout=0",
		"-run", test+"/("+o.Only+")", "./exhaustion")
	var out bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = harness.ModuleDir(), io.MultiWriter(&out, os.Stdout), os.Stderr
	err = cmd.Run()
	resources := resultLine.FindAllStringSubmatch(out.String(), -1)
	for _, r := range resources {
		if r[1] == "FAIL" {
			result.Violations, err = append(result.Violations, r[2]+" failed"), nil
		}
	}
	if len(resources) == 0 {
		return result, errors.Join(errors.New("no resource was tested"), err)
	}
	result.Summary = fmt.Sprintf("%d resources exhausted before and after a crash; nodes: %s", len(resources),
		cmp.Or(os.Getenv("PEER_NODES"), "1"))
	return result, err
}
