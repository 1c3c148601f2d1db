package proc

import "syscall"

// attributes makes the kernel kill the process when its parent ends.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
