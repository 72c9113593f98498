package sqs

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json/v2"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/felixlog/felix/internal/testutil"
)

// post signs and sends a request. It returns the response's body, after its status and error header if it has failed.
func (n *productionNode) post(t *testing.T, action, body string) string {
	ctx := t.Context()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+productionAddr, strings.NewReader(body))
	testutil.Must(t, err)
	req.Header = http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS." + action}}
	keys, sum := aws.Credentials{AccessKeyID: n.keyID, SecretAccessKey: n.secret}, sha256.Sum256([]byte(body))
	testutil.Must(t, v4.NewSigner().SignHTTP(ctx, keys, req, hex.EncodeToString(sum[:]), "sqs", "eu-west-1", time.Now()))
	resp, err := n.transport.Do(req)
	testutil.Must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if testutil.Must(t, err); resp.StatusCode != http.StatusOK {
		return resp.Status + " " + resp.Header.Get("X-Amzn-Query-Error") + " " + string(text)
	}
	return string(text)
}

// Each step of a script is a request, ACTION BODY, and then indented lines that its response must contain. A line that
// starts with "=" is the whole response. In a body, $URL and $RECEIPT are the latest that a response has returned.
var scriptStep = regexp.MustCompile(`(?m)^(\w+) (.*)\n((?:  .*\n)*)`)

func TestRequestsOfOtherFrameworks(t *testing.T) {
	testutil.Slow(t)
	n := startProductionNode(t, "laravel", "symfony", "symfony.fifo", "shoryuken", "shoryuken.fifo", "keda")
	scripts, err := filepath.Glob("testdata/*.requests")
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, path := range scripts {
		t.Run(filepath.Base(path), func(t *testing.T) {
			var url, receipt string
			for _, step := range scriptStep.FindAllStringSubmatch(testutil.ReadFile(t, path), -1) {
				response := n.post(t, step[1], strings.NewReplacer("$URL", url, "$RECEIPT", receipt).Replace(step[2]))
				var result struct {
					URL      string `json:"QueueUrl"`
					Messages []struct{ ReceiptHandle string }
				}
				if err := json.Unmarshal([]byte(response), &result); err != nil && step[3] == "" {
					t.Fatalf("%s %s: %s", step[1], step[2], response)
				}
				for line := range strings.Lines(step[3]) {
					want, whole := strings.CutPrefix(strings.TrimSpace(line), "=")
					if !strings.Contains(response, want) || whole && response != want {
						t.Fatalf("%s %s: got %s, want %s", step[1], step[2], response, want)
					}
				}
				if result.URL != "" {
					url = result.URL
				}
				if len(result.Messages) > 0 {
					receipt = result.Messages[0].ReceiptHandle
				}
			}
		})
	}
}
