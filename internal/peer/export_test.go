package peer

// RevokedNodes returns the number of revocations that t has accepted.
func (t *Transport) RevokedNodes() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.revocations)
}
