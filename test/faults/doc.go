// Package faults tests a node against disk failures by running it repeatedly. In each run, one file system call fails
// or kills the process. Then it checks that nothing acknowledged was lost.
//
// strace lists the calls of a normal run, and injects EIO, ENOSPC or SIGKILL in the later ones. After the fault, the
// process must exit promptly, restart, return the first receipt of every acknowledged proof, and pass fsck. The runs
// cover both a bootstrapping and a restarting voter.
//
// Other runs cover a voter that packs, writes a snapshot and prunes, and new and returning read replicas during state
// sync. Their faults target the files used in these steps. Afterward, the node must finish the work, have every
// acknowledged proof in its store or its archive, and also pass an audit.
//
// A killed process loses none of its writes, synced or not, so TestDurability infers from the system calls what a power
// failure could lose, and checks that no guarantee relies on it. It runs on Linux, in the second tier.
package faults
