package localapi

import (
	"cmp"
	"crypto/rand"
	"net"
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/bizra/bizra/test/kit/check"
)

// onceListener ends after one connection.
type onceListener struct {
	net.Listener
	used bool
}

func (l *onceListener) Accept() (net.Conn, error) {
	if l.used {
		return nil, net.ErrClosed
	}
	l.used = true
	return l.Listener.Accept()
}

// Only root can give a socket to another user. For other users, the test checks that their own sockets are found and
// that closed ones are not.
func TestOwnListener_RejectsOtherUsersOverTCP(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	port := l.Addr().(*net.TCPAddr).Port
	for family, to := range map[int]syscall.Sockaddr{
		syscall.AF_INET:  &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}},
		syscall.AF_INET6: &syscall.SockaddrInet6{Port: port, Addr: [16]byte{10: 0xff, 11: 0xff, 12: 127, 15: 1}},
	} {
		for _, how := range []string{"own", "of another user", "closed"} {
			fd, err := syscall.Socket(family, syscall.SOCK_STREAM, 0)
			if err != nil && family == syscall.AF_INET6 {
				break // nobody can connect so on this machine
			}
			if err != nil {
				t.Fatal(err)
			}

			socket := os.NewFile(uintptr(fd), "socket")
			foreign := how == "of another user" && os.Getuid() == 0 && socket.Chown(65534, 65534) == nil
			if err := syscall.Connect(fd, to); err != nil {
				t.Fatal(err)
			}
			if how == "closed" {
				socket.Close()
			}

			c, err := ownListener{&onceListener{Listener: l}, isOwn}.Accept()
			if err == nil {
				c.Close()
			}
			if want := !foreign && how != "closed"; (err == nil) != want {
				t.Errorf("family %d, socket %s: accepted %v, want %v", family, how, err == nil, want)
			}
			socket.Close()
		}
	}
}

// dialAs connects to a Unix socket with another effective user, which only root can do. The thread ends with the
// goroutine.
func dialAs(t *testing.T, uid int, address string) {
	t.Helper()
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, ^uintptr(0), uintptr(uid), ^uintptr(0)); errno != 0 {
			done <- errno
			return
		}
		c, err := net.Dial("unix", address)
		if err == nil {
			t.Cleanup(func() { c.Close() })
		}
		done <- err
	}()

	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// The socket is an abstract one, which has no permissions. So only the check of the peer protects it.
func TestOwnListener_RejectsOtherUsersOverUnixSocket(t *testing.T) {
	check.E2E(t)

	l, err := net.Listen("unix", "@bizra-"+rand.Text())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	peer := cmp.Or(os.Geteuid(), 65534) // not root, who may always ask
	for owner, want := range map[int]bool{peer: true, peer - 1: false} {
		dialAs(t, peer, l.Addr().String())
		c, err := ownListener{&onceListener{Listener: l}, requirePeerUser(owner)}.Accept()
		if err == nil {
			c.Close()
		}
		if (err == nil) != want {
			t.Errorf("user %d asks the service of user %d: accepted %v, want %v", peer, owner, err == nil, want)
		}
	}
}
