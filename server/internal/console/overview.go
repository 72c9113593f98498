package console

// Activity holds a node's traffic counters.
type Activity struct{}

func overviewScreens() []screen {
	return []screen{{path: "/{$}", serve: func(r *request) error { r.redirect(link("streams")); return nil }}}
}
