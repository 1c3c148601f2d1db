// Command bench measures a region of bizra and an etcd cluster on the same machine. Each has three voters or members,
// and each of these is a process. The systems take turns, so other work on the machine slows both down. Tessera (one
// process) and another build of bizra can take part too. With --finality, it measures four regions beside four CometBFT
// validators, until each operation is in a certificate or a block.
//
// The region has the default constitution and gets session transitions. A run fails unless each counted proof was
// accepted after FATE had judged it. The clients run on the same machine, and the region's clients sign while the time
// is measured.
//
// Clients of bizra and of etcd use the same number of instances of their Go SDKs, with default settings.
//
// Every system syncs each write before the write counts. After each round, every server must have exactly the
// acknowledged operations.
//
// The systems do different work and make different promises; the report describes them. This is a separate module, so
// that bizra does not depend on the other systems.
package main
