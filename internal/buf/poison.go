package buf

// poison overwrites a released buffer so that tests notice a use after release. To keep tests fast, it overwrites
// only the two ends of a large buffer.
func poison(b []byte) {
	const span = 256
	if len(b) <= 2*span {
		fill(b)
		return
	}
	fill(b[:span])
	fill(b[len(b)-span:])
}

// fill overwrites b with a recognizable pattern, to expose use after release.
func fill(b []byte) {
	for i := range b {
		b[i] = 0xDB
	}
}
