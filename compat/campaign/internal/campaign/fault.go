package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
)

// Fault is a failure or administrative action injected into a running application.
type Fault struct {
	Name     string
	Graceful bool // the fault must not cause duplicate processing
	Inject   func(ctx context.Context, random *rand.Rand) error
}

// PickFault returns a random fault whose name contains o.Only.
func PickFault(o Options, random *rand.Rand, all []Fault) (Fault, error) {
	all = slices.DeleteFunc(all, func(d Fault) bool { return !strings.Contains(d.Name, o.Only) })
	if len(all) == 0 {
		return Fault{}, fmt.Errorf("no fault has %q in its name", o.Only)
	}
	return all[random.IntN(len(all))], nil
}

// Concurrently runs two functions in parallel and joins their errors.
func Concurrently(one, other func() error) error {
	var wg sync.WaitGroup
	var err error
	wg.Go(func() { err = other() })
	first := one()
	wg.Wait()
	return errors.Join(first, err)
}
