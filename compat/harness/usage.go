package harness

import (
	"fmt"
	"os"
	"time"

	"github.com/prometheus/procfs"
)

// readProc calls read on the /proc entry of a process.
func readProc[T any](pid int, read func(procfs.Proc) (T, error)) (value T, err error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return value, err
	}
	return read(p)
}

// cpuDuration converts seconds of CPU time, which the kernel counts in 10 ms ticks, to a duration.
func cpuDuration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}

// CPUTime returns the total user and system CPU time of the given processes.
func CPUTime(pids ...int) (total time.Duration, _ error) {
	for _, pid := range pids {
		stat, err := readProc(pid, procfs.Proc.Stat)
		if err != nil {
			return 0, err
		}
		total += cpuDuration(stat.CPUTime())
	}
	return total, nil
}

// Memory is the resident memory of a process, in bytes.
type Memory struct {
	RSS     int64
	PeakRSS int64 // since the process started or ResetPeakRSS was called
	Anon    int64 // anonymous part of RSS: heap and stacks
	File    int64 // file-backed part of RSS
}

// ReadMemory returns the resident memory of a process.
func ReadMemory(pid int) (Memory, error) {
	s, err := readProc(pid, procfs.Proc.NewStatus)
	return Memory{RSS: int64(s.VmRSS), PeakRSS: int64(s.VmHWM), Anon: int64(s.RssAnon), File: int64(s.RssFile)}, err
}

// ResetPeakRSS resets the peak RSS of a process to its current RSS.
func ResetPeakRSS(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// OpenFiles returns the number of open file descriptors of a process.
func OpenFiles(pid int) (int, error) { return readProc(pid, procfs.Proc.FileDescriptorsLen) }

// DiskReadBytes returns the bytes that a process has caused to be read from storage, including read-ahead.
func DiskReadBytes(pid int) (int64, error) {
	stats, err := readProc(pid, procfs.Proc.IO)
	return int64(stats.ReadBytes), err
}

// MachineCPU is CPU time summed over all cores.
type MachineCPU struct {
	Busy  time.Duration // user, nice, system and interrupt time
	Steal time.Duration // time the hypervisor gave to other guests
	Total time.Duration // includes idle time
}

// ReadMachineCPU returns the machine's CPU time since boot.
func ReadMachineCPU() (MachineCPU, error) {
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return MachineCPU{}, err
	}
	stat, err := fs.Stat()
	c := stat.CPUTotal
	busy, steal := cpuDuration(c.User+c.Nice+c.System+c.IRQ+c.SoftIRQ), cpuDuration(c.Steal)
	return MachineCPU{Busy: busy, Steal: steal, Total: busy + steal + cpuDuration(c.Idle+c.Iowait)}, err
}

// Sub returns the CPU time used since an earlier sample.
func (m MachineCPU) Sub(earlier MachineCPU) MachineCPU {
	return MachineCPU{Busy: m.Busy - earlier.Busy, Steal: m.Steal - earlier.Steal, Total: m.Total - earlier.Total}
}
