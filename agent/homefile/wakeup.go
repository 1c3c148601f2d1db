package homefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"

	"github.com/bizra/bizra/internal/periodic"
)

// Listen signals wake whenever a process calls [Wake] with the path, until stop is called. It makes a FIFO there.
func Listen(path string, wake chan<- struct{}) (stop func(), err error) {
	if err := syscall.Mkfifo(path, FileMode); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("failed to create %s: %w", path, err)
	}

	// The FIFO is open for writing too, so that reading never returns EOF. On macOS, Go would not wait for a FIFO from
	// os.OpenFile.
	descriptor, err := syscall.Open(path, syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("failed to open %s: %w", path, err)
	}
	fifo := os.NewFile(uintptr(descriptor), path)

	var listener sync.WaitGroup
	listener.Go(func() {
		buffer := make([]byte, 512)
		for {
			if _, err := fifo.Read(buffer); err != nil {
				return
			}
			periodic.Wake(wake)
		}
	})

	return func() {
		_ = fifo.Close() // nothing was written
		listener.Wait()
	}, nil
}

// Wake wakes the process that has called [Listen] with the path. Without one, it does nothing. It never blocks.
func Wake(path string) {
	const flags = syscall.O_WRONLY | syscall.O_NONBLOCK | syscall.O_NOFOLLOW | syscall.O_CLOEXEC
	descriptor, err := syscall.Open(path, flags, 0)
	if err != nil {
		return
	}
	_, _ = syscall.Write(descriptor, []byte{1}) // if the FIFO is full, the listener has enough signals
	_ = syscall.Close(descriptor)
}
