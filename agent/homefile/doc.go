// Package homefile reads and writes the small files in a user's home, ~/.bizra.
//
// Several processes use a home at once, any of them may be killed, and an agent may find a way to change its files. So
// a write is atomic, and a read has a limit. A missing folder is made again.
package homefile
