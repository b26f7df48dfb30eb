# Every tests/c/test_*.c is a separate cmocka program, built next to the library that it links to.
# The tests of the fixture itself run only with THOROUGH.
C_SOURCES := $(filter-out $(if $(THOROUGH),,tests/c/test_support.c),$(wildcard tests/c/test_*.c))
C_TESTS := $(patsubst tests/c/%.c,$(TARGET)/tests-c/%,$(C_SOURCES))
C_SUPPORT := $(wildcard tests/c/support/*.c)
C_FIXTURE_FLAGS := -Itests/c -I$(TARGET)/tests-c -DSERVERS_PROGRAM='"$(CURDIR)/tools/servers"'
C_FIXTURE := $(C_FIXTURE_FLAGS) $(C_SUPPORT)
C_SUPPORT_OBJECTS := $(C_SUPPORT:tests/c/%.c=$(TARGET)/tests-c/%.o)

.PHONY: c-tests c-tests-quick c-tests-asan
c-tests: build $(C_TESTS)
c-tests-quick: $(C_TESTS:$(TARGET)/tests-c/%=$(TARGET)/tests-quick/%)
c-tests-asan: $(C_TESTS:$(TARGET)/tests-c/%=$(TARGET)/tests-asan/%)

$(C_SUPPORT_OBJECTS): $(TARGET)/tests-c/%.o: tests/c/%.c $(wildcard tests/c/support/*.h) include/redlock.h
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) $(WARNINGS) -Iinclude $(C_FIXTURE_FLAGS) -c $< -o $@

$(TARGET)/tests-c/%: tests/c/%.c $(C_SUPPORT_OBJECTS) $(RELEASE)/libredlock.so
	$(CC) -std=gnu23 $(CFLAGS) $(WARNINGS) -Iinclude $(C_FIXTURE_FLAGS) $< $(C_SUPPORT_OBJECTS) $(LINK) -lcmocka -o $@

# The adapters for tests/conformance/crossings.
test-c: $(TARGET)/tests-crossings/blocking $(TARGET)/tests-crossings/loop
$(TARGET)/tests-crossings/%: tests/c/crossings/%.c tests/c/crossings/adapter.h $(RELEASE)/libredlock.so
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) $(WARNINGS) -Iinclude $< $(LINK) -o $@

$(TARGET)/tests-quick/%: tests/c/%.c $(C_SUPPORT_OBJECTS) | $(QUICK_LIBRARY)
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) -O0 $(WARNINGS) -Iinclude $(C_FIXTURE_FLAGS) $< $(C_SUPPORT_OBJECTS) $(subst $(RELEASE),$(DEMO),$(LINK)) -lcmocka -o $@

$(foreach build,c quick asan tsan,$(TARGET)/tests-$(build)/test_null): $(TARGET)/tests-c/null_calls.h
$(TARGET)/tests-c/null_calls.h: tests/c/null-calls include/redlock.json
	@mkdir -p $(@D)
	$< >$@.new && mv $@.new $@

# On a stable toolchain, rustc accepts -Zsanitizer only with RUSTC_BOOTSTRAP. The library does not contain the
# sanitizer's run time: the program's compiler adds it. --target keeps these flags away from build scripts.
ASAN_HOST = $(shell rustc -vV 2>&1 | sed -n 's/^host: //p')
ASAN_LIBRARY = $(TARGET)/$(ASAN_HOST)/asan
.PHONY: asan-library
asan-library:
	RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zsanitizer=address \
		$(CARGO) build --quiet --lib --profile asan --no-default-features --target $(ASAN_HOST)
	@ln -sf libredlock.so $(ASAN_LIBRARY)/libredlock.so.$(SOVERSION)

$(TARGET)/tests-asan/%: tests/c/%.c $(C_SUPPORT) $(wildcard tests/c/support/*.h) asan-library
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) -fsanitize=address -fno-omit-frame-pointer $(WARNINGS) -Iinclude $< $(C_FIXTURE) \
		-L$(ASAN_LIBRARY) -lredlock -Wl,-rpath,$(ASAN_LIBRARY) -pthread -lcmocka -o $@

# ThreadSanitizer must see the standard library's locks too, so that is compiled as well. The suite selects a toolchain with its sources.
TSAN_CARGO = RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zsanitizer=thread CARGO_TARGET_DIR=$(TARGET)/tsan cargo
TSAN_FLAGS = -Zbuild-std --no-default-features --target $(ASAN_HOST)
TSAN_LIBRARY = $(TARGET)/tsan/$(ASAN_HOST)/debug
.PHONY: c-tests-tsan tsan-library tsan-rust
# A child that ends by _exit() has not joined its driver thread.
test-tsan: export TSAN_OPTIONS = exitcode=66 die_after_fork=0 report_thread_leaks=0
c-tests-tsan: $(C_TESTS:$(TARGET)/tests-c/%=$(TARGET)/tests-tsan/%)

tsan-library:
	$(TSAN_CARGO) build --quiet --lib $(TSAN_FLAGS)
	@ln -sf libredlock.so $(TSAN_LIBRARY)/libredlock.so.$(SOVERSION)

# Threads on one handle, and the C API called at random by three of them.
tsan-rust:
	$(TSAN_CARGO) test $(TSAN_FLAGS) --test locks threads -- --include-ignored
	$(TSAN_CARGO) test $(TSAN_FLAGS) --test fuzz calls_of_the_c_api

$(TARGET)/tests-tsan/%: tests/c/%.c tests/c/tsan/memory.c $(C_SUPPORT) $(wildcard tests/c/support/*.h) tsan-library
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) -fsanitize=thread -fno-omit-frame-pointer $(WARNINGS) -Iinclude $< $(C_FIXTURE) \
		tests/c/tsan/memory.c -L$(TSAN_LIBRARY) -lredlock -Wl,-rpath,$(TSAN_LIBRARY) -pthread -lcmocka -o $@

$(TARGET)/tests-interop/holder: tests/interop/holder.c $(RELEASE)/libredlock.so
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) $(WARNINGS) -Iinclude $< $(LINK) -o $@

# Every system call fails once (tests/torture/).
TORTURE := $(TARGET)/tests-torture
.PHONY: torture torture-programs
torture-programs: build $(TORTURE)/shim.so $(TORTURE)/torture

$(TORTURE)/shim.so: tests/torture/shim.c tests/torture/shim.h
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) $(filter-out -pedantic -Wpedantic,$(WARNINGS)) -fPIC -shared $< -ldl -o $@

TORTURE_SOURCES := $(addprefix tests/torture/,torture.c scenarios.c steps.c)
$(TORTURE)/torture: $(TORTURE_SOURCES) tests/torture/steps.h tests/torture/shim.h $(C_SUPPORT) $(wildcard tests/c/support/*.h) $(RELEASE)/libredlock.so $(TORTURE)/shim.so
	@mkdir -p $(@D)
	$(CC) -std=gnu23 $(CFLAGS) $(filter-out -pedantic -Wpedantic,$(WARNINGS)) -Iinclude $(TORTURE_SOURCES) $(C_FIXTURE) $(LINK) -L$(TORTURE) -l:shim.so -Wl,-rpath,$(TORTURE) -lcmocka -o $@

##@ Search for rare errors

torture: torture-programs ## every system call of the library, and every allocation, fails once
	@tests/torture/run $(TORTURE) && tests/torture/run $(TORTURE) --allocations
