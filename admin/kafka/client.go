package kafka

import (
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Client combines a franz-go client with an admin client that shares its connections.
type Client struct {
	*kgo.Client
	Admin *kadm.Client
}

// New returns a Client that uses the connections of c.
func New(c *kgo.Client) *Client { return &Client{Client: c, Admin: kadm.NewClient(c)} }
