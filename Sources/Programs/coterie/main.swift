// The entry point of `coterie`. The commands are libraries, because tests cannot link a program that has its own Swift runtime.
import CommandTree

runCommandLine()
