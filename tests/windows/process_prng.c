/* Wine 8 lacks bcryptprimitives.dll, which Windows 10 has and every Rust program needs. This is its one function. */
#include <windows.h>

#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE bytes, SIZE_T length)
{
    return RtlGenRandom(bytes, (ULONG)length);
}
