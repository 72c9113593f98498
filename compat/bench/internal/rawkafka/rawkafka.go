// Package rawkafka is a minimal single-connection Kafka client. It has no backoff, which would distort
// start-up measurements, and it encodes and decodes as little as possible, so that the server limits throughput.
package rawkafka

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxResponse limits the response size in bytes, to detect a corrupt stream.
const maxResponse = 256 << 20

// Conn is a connection to a broker. Only Send and Receive may be called concurrently with each other.
type Conn struct {
	c        net.Conn
	f        *kmsg.RequestFormatter
	sent     int32 // last correlation ID used
	received int32
	out      []byte
	in       []byte
}

// Dial connects to a broker in plaintext.
func Dial(addr string, timeout time.Duration) (*Conn, error) { return DialTLS(addr, "", timeout) }

// DialTLS connects to a broker whose certificate is signed by the CA in caFile. It uses plaintext if caFile is empty.
func DialTLS(addr, caFile string, timeout time.Duration) (*Conn, error) {
	conf := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost", MinVersion: tls.VersionTLS13}
	if caFile != "" {
		ca, err := os.ReadFile(caFile)
		if err != nil {
			return nil, err
		}
		conf.RootCAs.AppendCertsFromPEM(ca)
	}
	c, err := net.DialTimeout("tcp", addr, timeout)
	if err != nil {
		return nil, err
	}
	if caFile != "" {
		c = tls.Client(c, conf)
	}
	return &Conn{c: c, f: kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench"))}, nil
}

// Close closes the connection.
func (c *Conn) Close() error { return c.c.Close() }

// Do calls Send and then Receive. The response is valid until the next call.
func (c *Conn) Do(req kmsg.Request, timeout time.Duration) (kmsg.Response, error) {
	if err := c.Send(req, timeout); err != nil {
		return nil, err
	}
	return c.Receive(req, timeout)
}

// Send writes req. The caller must call Receive for each request, in order.
func (c *Conn) Send(req kmsg.Request, timeout time.Duration) error {
	if err := c.c.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	c.sent++
	c.out = c.f.AppendRequest(c.out[:0], req, c.sent)
	_, err := c.c.Write(c.out)
	return err
}

// Receive reads the response to req, the oldest pending request. The response is valid until the next call.
func (c *Conn) Receive(req kmsg.Request, timeout time.Duration) (kmsg.Response, error) {
	if err := c.c.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	var size [4]byte
	if _, err := io.ReadFull(c.c, size[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint32(size[:]))
	if n < 4 || n > maxResponse {
		return nil, fmt.Errorf("invalid response size %d", n)
	}
	if cap(c.in) < n {
		c.in = make([]byte, n)
	}
	c.in = c.in[:n]
	if _, err := io.ReadFull(c.c, c.in); err != nil {
		return nil, err
	}
	c.received++
	if id := int32(binary.BigEndian.Uint32(c.in)); id != c.received {
		return nil, fmt.Errorf("correlation id %d, want %d", id, c.received)
	}
	body := c.in[4:]
	resp := req.ResponseKind()
	// ApiVersions responses never use the flexible header.
	if resp.IsFlexible() && req.Key() != int16(kmsg.ApiVersions) {
		if len(body) == 0 || body[0] != 0 {
			return nil, errors.New("unexpected tags in the response header")
		}
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

// ApiVersions sends an ApiVersions request and checks its error code.
func (c *Conn) ApiVersions(timeout time.Duration) error {
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version = 3
	req.ClientSoftwareName, req.ClientSoftwareVersion = "bench", "1"
	resp, err := c.Do(req, timeout)
	if err != nil {
		return err
	}
	if code := resp.(*kmsg.ApiVersionsResponse).ErrorCode; code != 0 {
		return fmt.Errorf("ApiVersions error code %d", code)
	}
	return nil
}

// Authenticate logs in with SASL/PLAIN.
func (c *Conn) Authenticate(user, password string, timeout time.Duration) error {
	if _, err := c.Do(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, timeout); err != nil {
		return err
	}
	resp, err := c.Do(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00" + password)}, timeout)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.(*kmsg.SASLAuthenticateResponse).ErrorCode)
}

// Metadata requests the brokers and the given topics, with auto-creation disabled.
func (c *Conn) Metadata(topics []string, timeout time.Duration) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 8
	req.Topics = []kmsg.MetadataRequestTopic{}
	for _, topic := range topics {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, t)
	}
	resp, err := c.Do(req, timeout)
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.MetadataResponse), nil
}

// AllHaveLeaders reports whether every partition in m has a leader and no error, and returns the partition count.
func AllHaveLeaders(m *kmsg.MetadataResponse) (ok bool, partitions int) {
	for _, t := range m.Topics {
		if t.ErrorCode != 0 {
			return false, partitions
		}
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 || p.Leader < 0 {
				return false, partitions
			}
			partitions++
		}
	}
	return true, partitions
}
