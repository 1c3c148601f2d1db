//go:build !linux

package proc

import "syscall"

// attributes returns nil because only Linux can kill a process when its parent ends.
func attributes() *syscall.SysProcAttr { return nil }
