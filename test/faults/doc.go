// Package faults tests a node with a failing disk. It runs a node again and again. In each run, one file system call
// fails or kills the process. Then it checks that nothing acknowledged was lost.
//
// strace lists the calls of a normal run, and injects EIO, ENOSPC or SIGKILL in the later ones. After the fault, the
// process must end in time and start again, return the first receipt of every acknowledged proof, and pass fsck. The
// runs are of a voter that bootstraps its region, and of one that starts again.
//
// Other runs are of a voter that packs, writes a snapshot and prunes, and of a new and a returning member in state
// sync. Their faults are aimed at the files of these steps. Afterward, the node must finish the work, have every
// acknowledged proof in its store or its archive, and also pass an audit.
//
// A killed process keeps everything that it has written, synced or not. So TestDurability works out from the system
// calls what a power failure could lose, and checks that no guarantee relies on it. It runs on Linux, in the second
// tier.
package faults
