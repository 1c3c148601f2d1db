package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/bizra/bizra/guard/internal/match"
)

// ErrAbsent says that the disk was read and has no such file, or that there is no disk.
var ErrAbsent = errors.New("no such file")

// UnseenError says that the disk could not look. Something may be there, so it must not be taken for [ErrAbsent].
type UnseenError struct {
	Reason string // a clause, such as "the file is too large"
}

func (e *UnseenError) Error() string { return e.Reason }

// stallsMax is the number of accesses that may wait for a file system after their calls have given up on them. Each
// holds a thread.
const stallsMax = 256

// Machine makes the disks for the calls on this machine. It may be used concurrently. The zero value is valid.
type Machine struct {
	Now func() time.Time // nil means [time.Now]

	stalls atomic.Int32 // accesses that have outlasted their calls
}

// limits is what a disk shares with those that [Disk.Fresh] returns.
type limits struct {
	until  time.Time
	now    func() time.Time
	stalls *atomic.Int32
	missed error // see [Disk.Missed]
}

// Missed returns an [UnseenError] once a limit has kept the disk, or a [Disk.Fresh] one, from looking at a path. Any
// result may then lack a link, a file or a name, so the owner of the disk must not allow the call.
func (d *Disk) Missed() error {
	if d == nil {
		return nil
	}
	return d.missed
}

// recordMiss records that a limit was reached. The first reason counts.
func (d *Disk) recordMiss(reason string) error {
	if d.missed == nil {
		d.missed = &UnseenError{Reason: reason}
	}
	return d.missed
}

// accessPath is [await] for an access to a path that counts toward looksMax.
func accessPath[T any](d *Disk, p string, access func(native string) (T, error)) (none T, _ error) {
	if d == nil || !strings.HasPrefix(p, "/") || isVirtual(p) {
		return none, ErrAbsent
	}

	d.looks++
	if d.looks > looksMax {
		return none, d.recordMiss(fmt.Sprintf("the call requires more than %d file accesses", looksMax))
	}

	native := d.nativePath(p)
	return await(d, func() (T, error) { return access(native) })
}

// isVirtual reports whether a path belongs to the kernel. Its links and files depend on the process that reads them.
func isVirtual(p string) bool {
	if strings.HasPrefix(p+"/", "/dev/shm/") {
		return false
	}
	return match.HasPrefix(p+"/", "/proc/", "/sys/", "/dev/")
}

// await returns the result of an access, with [ErrAbsent] for a missing file. A system call on a network file system
// may never return and cannot be interrupted. So the access runs in a goroutine, which is abandoned when the time is
// up. It must not change the disk.
func await[T any](disk *Disk, access func() (T, error)) (none T, _ error) {
	const tooSlow = "the file system did not respond in time"

	left := disk.until.Sub(disk.now())
	if left <= 0 || disk.stalls.Load() >= stallsMax {
		return none, disk.recordMiss(tooSlow)
	}

	var (
		result  T
		err     error
		settled atomic.Bool // by the access or by the timer, whichever is first
	)
	done := make(chan struct{})
	go func() {
		result, err = access()
		close(done)
		if settled.Swap(true) {
			disk.stalls.Add(-1)
		}
	}()

	timer := time.NewTimer(left)
	defer timer.Stop()

	select {
	case <-done:
	case <-timer.C:
		if !settled.Swap(true) {
			disk.stalls.Add(1)
			return none, disk.recordMiss(tooSlow)
		}
	}

	return result, disk.classify(err)
}

// classify turns the error of an access into [ErrAbsent] or an [UnseenError].
func (d *Disk) classify(err error) error {
	var unseen *UnseenError
	switch {
	case err == nil, errors.Is(err, ErrAbsent), errors.As(err, &unseen):
		return err
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.ENAMETOOLONG),
		errors.Is(err, syscall.EINVAL), errors.Is(err, syscall.ELOOP):
		return ErrAbsent
	case errors.Is(err, fs.ErrPermission):
		return &UnseenError{Reason: "read permission was denied"}
	default:
		// For example, an I/O error, a stale NFS handle, or too many open files.
		return d.recordMiss("the file system returned an error: " + cmp.Or(errors.Unwrap(err), err).Error())
	}
}
