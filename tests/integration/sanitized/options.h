/* Compiled in, because a node gives its programs their own environment. They free nothing at exit. */
__attribute__((weak)) const char *__asan_default_options(void) { return "detect_leaks=0"; }
