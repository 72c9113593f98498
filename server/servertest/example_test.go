package servertest_test

import (
	"testing"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

// t stands for the parameter of your test function.
var t *testing.T

// This example is the body of a test that publishes a record, restarts the node and reads the record back.
func ExampleStart() {
	s := servertest.Start(t, servertest.WithSetting("storage.fsync_mode", "on_commit"))
	orders := s.CreateStream("orders", 1)

	c, err := client.Connect(t.Context(), s.ClientConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	p, err := c.NewPublisher(orders, client.PublisherOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Publish(t.Context(), client.Record{Value: []byte("hello")}); err != nil {
		t.Fatal(err)
	}

	s.Restart()

	page, err := c.Read(t.Context(), orders, 0, client.ReadOptions{})
	if err != nil || len(page.Records) != 1 {
		t.Fatalf("Read after restart = %v, %v, want one record", page, err)
	}
}

// TestExampleStart runs the example, which needs a *testing.T.
func TestExampleStart(test *testing.T) {
	t = test
	ExampleStart()
}
