package testhttp

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
)

// Sign signs r with the signer of AWS's SDK for Go.
func Sign(r *http.Request, body, keyID, secretKey string, at time.Time) {
	sum := sha256.Sum256([]byte(body))
	keys := aws.Credentials{AccessKeyID: keyID, SecretAccessKey: secretKey}
	err := v4.NewSigner().SignHTTP(r.Context(), keys, r, hex.EncodeToString(sum[:]), "sqs", "eu-west-1", at)
	if err != nil {
		panic(err)
	}
}

// SQS sends the requests of the SQS API.
type SQS struct {
	Client
	KeyID, SecretKey string
}

// Call sends a signed request. fields are those of its JSON object. Unless queue is empty, it adds the queue's URL.
func (c SQS) Call(action, queue, fields string) Response {
	if queue != "" {
		fields = strings.TrimSuffix(`"QueueUrl":"http://felix/000000000000/`+queue+`",`+fields, ",")
	}
	body := "{" + fields + "}"
	req := c.newRequest("POST /", body, []string{"X-Amz-Target: AmazonSQS." + action})
	Sign(req, body, c.KeyID, c.SecretKey, time.Now())
	return c.do(req)
}

// Expect is like Call, but fails the test unless the response has the status and contains text.
func (c SQS) Expect(status int, text, action, queue, fields string) Response {
	c.T.Helper()
	resp := c.Call(action, queue, fields)
	if resp.Status != status || !strings.Contains(resp.Body, text) {
		c.T.Fatalf("%s %s %.200s: got %d %.700s, want %d with %q",
			action, queue, fields, resp.Status, resp.Body, status, text)
	}
	return resp
}

// Message is a message in the response to ReceiveMessage.
type Message struct {
	MessageID           string `json:"MessageId"`
	ReceiptHandle, Body string
	Attributes          map[string]string
	MessageAttributes   map[string]map[string]string
}

// Receipt returns the field of a request that names m.
func (m Message) Receipt() string { return `"ReceiptHandle":"` + m.ReceiptHandle + `"` }

// Messages returns the messages in a response.
func (r Response) Messages() []Message {
	var body struct{ Messages []Message }
	_ = json.Unmarshal([]byte(r.Body), &body) // another body has none
	return body.Messages
}
