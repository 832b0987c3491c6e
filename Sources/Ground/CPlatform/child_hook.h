// Lets another C target add a step to coterie_start_process.
#ifndef COTERIE_CHILD_HOOK_H
#define COTERIE_CHILD_HOOK_H

// If set, each child of this thread calls it first, while it still shares its parent's memory. It returns 0 or an errno.
extern _Thread_local int (*coterie_child_hook)(void);

#endif
