// Package homefile reads and writes small files in the bizra home directory, ~/.bizra.
//
// The directory is shared by processes that can be killed at any time, and an agent may tamper with it, so writes are
// atomic and reads are bounded. Missing directories are recreated.
package homefile
