package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/harness/netns"
)

const volumeBytes = 2 << 30

// volume is an ext4 file system on a loop device. Its image is in the run's private tmpfs, so syncs are fast.
type volume struct {
	mountPoint string
	inodes     int          // 0 for the default
	thaw       func() error // ends the last stall; nil before the first
}

func (v *volume) image() string    { return "/run/" + filepath.Base(v.mountPoint) + ".img" }
func (v *volume) snapshot() string { return v.image() + ".snapshot" }

func (v *volume) create() error {
	return errors.Join(os.Mkdir(v.mountPoint, 0o700),
		netns.Run(fmt.Sprintf("mkfs.ext4 -q -m0 -J size=8 -N %d %s %dk", v.inodes, v.image(), volumeBytes>>10)), v.mount())
}

// mount uses discard, which keeps the image and its snapshots as small as the files.
func (v *volume) mount() error {
	return netns.Run("mount -o loop,discard " + v.image() + " " + v.mountPoint)
}

// fill uses up all free space until free is called.
func (v *volume) fill() (free func() error, err error) {
	f, err := os.Create(filepath.Join(v.mountPoint, "filler"))
	if err != nil {
		return nil, err
	}
	// A failed fallocate keeps the blocks that it has allocated.
	if err := syscall.Fallocate(int(f.Fd()), 0, 0, volumeBytes); !errors.Is(err, syscall.ENOSPC) {
		return nil, errors.Join(fmt.Errorf("fallocate did not fill the volume: %w", err), f.Close())
	}
	return func() error { return os.Remove(f.Name()) }, f.Close()
}

// remount discards all unsynced data, as a power failure or a detached disk does. No file may be open.
func (v *volume) remount() error {
	const shutdown, noLogFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH
	dir, err := os.Open(v.mountPoint)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), shutdown, noLogFlush), dir.Close(),
		syscall.Unmount(v.mountPoint, 0), v.mount())
}

// takeSnapshot copies the blocks of the volume while it is in use.
func (v *volume) takeSnapshot() error {
	return freezer(`fsfreeze -f "$1" && cp --sparse=always "$2" "$3"; status=$?; fsfreeze -u "$1"; exit $status`,
		v.mountPoint, v.image(), v.snapshot()).Run()
}

// rollBack restores the snapshot. The files keep their inodes and times, so only their contents reveal the rollback.
func (v *volume) rollBack() error {
	return errors.Join(syscall.Unmount(v.mountPoint, 0), os.Rename(v.snapshot(), v.image()), v.mount())
}

// stall blocks all writes and syncs until thaw is called, except for 25 ms after each period.
func (v *volume) stall(period time.Duration) (thaw func() error, err error) {
	// The status of read exceeds 128 after a timeout, and is 1 when the input is closed.
	cmd := freezer(`while :; do
		fsfreeze -f "$1" || exit; read -t "$2"; status=$?; fsfreeze -u "$1" || exit
		[ $status -gt 128 ] || exit 0; sleep 0.025
	done`, v.mountPoint, fmt.Sprint(period.Seconds()))
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	v.thaw = sync.OnceValue(func() error { return errors.Join(input.Close(), cmd.Wait()) })
	return v.thaw, cmd.Start()
}

// endStall lets a stalled server exit.
func (v *volume) endStall() error {
	if v.thaw == nil {
		return nil
	}
	return v.thaw()
}

// freezer returns a script that outlives an interrupted or killed campaign. It must, because a process that writes to
// a frozen file system cannot be killed.
func freezer(script string, args ...string) *exec.Cmd {
	cmd := exec.Command("bash", append([]string{"-c", script, "freezer"}, args...)...)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Setsid: true}
	return cmd
}
