package kafka

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
)

// scramIterations is the default of Kafka's tools.
const scramIterations = 4096

// Users returns the names of the users that have a password (KIP-554).
func (c *Client) Users(ctx context.Context) ([]string, error) {
	users, err := c.Admin.DescribeUserSCRAMs(ctx)
	return slices.Sorted(maps.Keys(users)), Wrap("list users", err, "")
}

// SetPassword sets a user's password for both SCRAM mechanisms in one request, which only Felix accepts. It creates the
// user if necessary. The password itself is not sent.
func (c *Client) SetPassword(ctx context.Context, user, password string) error {
	op := "set the password of " + user
	results, err := c.Admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{
		{User: user, Mechanism: kadm.ScramSha256, Iterations: scramIterations, Password: password},
		{User: user, Mechanism: kadm.ScramSha512, Iterations: scramIterations, Password: password},
	})
	return cmp.Or(Wrap(op, err, ""), Wrap(op, results[user].Err, results[user].ErrMessage))
}
