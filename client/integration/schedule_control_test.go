package integration

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
)

func TestWriterControlsAScheduleAndReaderListsIt(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		admin, billing, mail := s.connect(), s.CreateStream("billing", 4), s.CreateStream("mail", 1)
		const object = "stream:default/default/billing"
		writer := s.connectAsUser("writer", [2]string{"stream.publish", object})
		reader := s.connectAsUser("reader", [2]string{"stream.subscribe", object})
		info, err := admin.SetSchedule(ctx, billing, client.Schedule{Name: "a", Key: "c17", Every: time.Hour})
		must(t, err)
		must(t, errorOf(admin.SetSchedule(ctx, billing, client.Schedule{Name: "b", Every: time.Hour})))
		must(t, errorOf(admin.SetSchedule(ctx, mail, client.Schedule{Name: "a", Every: time.Hour})))

		for c, want := range map[*client.Client]error{reader: client.ErrForbidden, writer: client.ErrNoSchedule} {
			for i, err := range []error{
				c.PauseSchedule(ctx, billing, "typo"), errorOf(c.ResumeSchedule(ctx, billing, "typo")),
				errorOf(c.RunSchedule(ctx, billing, "typo")),
			} {
				if !errors.Is(err, want) {
					t.Errorf("call %d: got %v, want %v", i, err, want)
				}
			}
		}
		must(t, writer.PauseSchedule(ctx, billing, "a"))
		if tick, err := writer.RunSchedule(ctx, billing, "a"); err != nil || tick.Shard != info.Shard || tick.Offset != 0 {
			t.Errorf("got %+v, %v", tick, err)
		}
		expect := func(c *client.Client, o client.AllSchedulesOptions, want string) {
			t.Helper()
			var got []string
			for info, err := range c.AllSchedules(ctx, o) {
				must(t, err)
				got = append(got, fmt.Sprint(info.Stream, "/", info.Name, ":", info.Paused))
			}
			if fmt.Sprint(got) != want {
				t.Errorf("got %v, want %s", got, want)
			}
		}
		expect(admin, client.AllSchedulesOptions{PageSize: 1}, "[billing/a:true billing/b:false mail/a:false]")
		expect(admin, client.AllSchedulesOptions{Stream: billing, Name: "b"}, "[billing/b:false mail/a:false]")
		expect(reader, client.AllSchedulesOptions{}, "[billing/a:true billing/b:false]")
		expect(writer, client.AllSchedulesOptions{}, "[]")
		if next, err := writer.ResumeSchedule(ctx, billing, "a"); err != nil || !next.Equal(info.Next) {
			t.Errorf("got %v, %v; want %v", next, err, info.Next)
		}
	})
}
