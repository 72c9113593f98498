package udp

// enableGRO does nothing, because macOS delivers datagrams one at a time.
func enableGRO(uintptr) {}

func segmentSize([]byte) int { return 0 }
