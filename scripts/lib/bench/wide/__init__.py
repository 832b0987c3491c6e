"""scripts/bench wide. `main` lists the areas, and each has a module that yields its cases."""
