package console

// diskUsage describes the volume of a node's data directory. It is zero if unknown.
type diskUsage struct{ UsedBytes, FreeBytes int64 }

// TotalBytes returns the size of the volume.
func (d diskUsage) TotalBytes() int64 { return d.UsedBytes + d.FreeBytes }

// Percent returns the used part of the volume.
func (d diskUsage) Percent() float64 {
	return 100 * float64(d.UsedBytes) / float64(max(d.TotalBytes(), 1))
}

// Tone returns the class of the usage bar. It warns at the same level as the alert in deploy/prometheus.
func (d diskUsage) Tone() string {
	switch {
	case d.Percent() > 95:
		return "bad"
	case d.Percent() > 80:
		return "warn"
	default:
		return "info"
	}
}
